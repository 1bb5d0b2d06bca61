//! Decides the `ipFamilyPolicy` and `ipFamilies` of a Service, from its request and the families
//! that the cluster has.
//!
//! Must not know: which addresses are free.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::edit::{self, is_zero, set};
use registry::{IpFamily, ServiceRanges};
use schema::Value;

use super::validation::validate_cluster_ips;

const SINGLE: &str = "SingleStack";
const PREFER: &str = "PreferDualStack";
const REQUIRE: &str = "RequireDualStack";
/// The lists that have one item for each family, with the singular and plural that messages use.
const LISTS: [(&str, &str, &str); 2] =
    [("clusterIPs", "cluster IP", "cluster IPs"), ("ipFamilies", "IP family", "IP families")];

/// Completes the policy and the families of a Service that is written, and returns the families.
/// Returns no families if the Service's addresses must stay as they are.
pub(super) fn assign(
    service: &mut Value,
    old: Option<&Value>,
    ranges: ServiceRanges,
) -> Result<Vec<IpFamily>, FieldErrors> {
    let (spec, was) = (&service["spec"], old.map_or(&Value::Null, |old| &old["spec"]));
    let fields = ["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"];
    let is_unchanged = spec["type"] == was["type"] && fields.iter().all(|it| spec[it] == was[it]);
    let requests_no_change = is_manual(spec) == is_manual(was)
        && fields.iter().all(|it| spec[it].is_null() || spec[it] == was[it]);
    // An unrelated update must not add a family just because the cluster has gained a range.
    if spec["type"] == "ExternalName" || (is_unchanged && spec["ipFamilyPolicy"] == PREFER) {
        return Ok(Vec::new());
    }
    let mut completed = service.clone();
    match complete(&mut completed, was, ranges) {
        Ok(families) => {
            *service = completed;
            set_families(&mut service["spec"], &families);
            Ok(families)
        }
        // An earlier release accepted families that the cluster lacks. It must stay possible to
        // update such a Service.
        Err(_) if requests_no_change => {
            fields.iter().for_each(|field| edit::take_from(&mut service["spec"], was, field));
            Ok(Vec::new())
        }
        Err(errors) => Err(errors),
    }
}

/// Fills the policy and the families of a Service that was stored before Kubernetes 1.20.
pub(super) fn default_stored(spec: &mut Value, primary: IpFamily) {
    if spec["type"] == "ExternalName" || !is_zero(spec.get("ipFamilies")) {
        return;
    }
    let addresses = spec["clusterIPs"].as_array().into_iter().flatten();
    let families = match edit::text(spec, "clusterIP") {
        _ if is_manual(spec) => vec![primary, primary.other()],
        "None" => vec![primary],
        _ => addresses.filter_map(|address| IpFamily::of_text(address.as_str()?)).collect(),
    };
    if !families.is_empty() {
        set(spec, "ipFamilyPolicy", if families.len() == 1 { SINGLE } else { REQUIRE });
        set_families(spec, &families);
    }
}

/// Returns whether a Service is headless and has no selector. Its user writes its endpoints, so it
/// may have families that the cluster lacks.
fn is_manual(spec: &Value) -> bool {
    spec["clusterIP"] == "None" && spec["selector"].as_object().is_none_or(|it| it.is_empty())
}

fn set_families(spec: &mut Value, families: &[IpFamily]) {
    set(spec, "ipFamilies", families.iter().map(|it| it.name()).collect::<Vec<_>>());
}

/// Compat: the checks run in three rounds, and only the errors of the first failing round are
/// reported.
fn complete(
    service: &mut Value,
    was: &Value,
    ranges: ServiceRanges,
) -> Result<Vec<IpFamily>, FieldErrors> {
    let is_manual = is_manual(&service["spec"]);
    let default =
        was["ipFamilyPolicy"].as_str().unwrap_or(if is_manual { REQUIRE } else { SINGLE });
    edit::fill(&mut service["spec"], "ipFamilyPolicy", default);
    check(service, validate_cluster_ips)?;

    let is_single = service["spec"]["ipFamilyPolicy"] == SINGLE;
    // A change of the policy alone is enough to release the second family.
    for (field, ..) in LISTS {
        let list = service["spec"].get_mut(field).filter(|list| is_single && **list == was[field]);
        if let Some(Value::Array(list)) = list {
            list.truncate(1);
        }
    }
    let mut families = check(service, |spec, errors| {
        validate_policy(spec, was, errors);
        read_families(spec, ranges, errors)
    })?;
    if !is_manual {
        check(service, |spec, errors| validate_configured(spec, ranges, errors))?;
    }
    if families.is_empty() {
        families.push(ranges.primary.family());
    }
    if families.len() == 1 && !is_single && (is_manual || ranges.secondary.is_some()) {
        families.push(families[0].other());
    }
    Ok(families)
}

fn check<T>(
    service: &Value,
    round: impl FnOnce(&At, &mut FieldErrors) -> T,
) -> Result<T, FieldErrors> {
    let mut errors = FieldErrors::new();
    let result = round(&At::root(service).at("spec"), &mut errors);
    if errors.is_empty() { Ok(result) } else { Err(errors) }
}

fn validate_policy(spec: &At, was: &Value, errors: &mut FieldErrors) {
    let policy = spec.at("ipFamilyPolicy");
    for (field, singular, plural) in LISTS {
        let (count, before) = (spec.at(field).len(), was[field].as_array().map_or(0, Vec::len));
        if policy.text() == SINGLE && count == 2 {
            let message =
                format!("must be '{REQUIRE}' or '{PREFER}' when multiple {plural} are specified");
            policy.invalid(errors, message);
        } else if policy.text() != SINGLE && (1..before).contains(&count) {
            let message = format!("must be '{SINGLE}' to release the secondary {singular}");
            policy.invalid(errors, message);
        }
    }
}

/// Returns the families that the Service names, followed by those of its further addresses.
fn read_families(spec: &At, ranges: ServiceRanges, errors: &mut FieldErrors) -> Vec<IpFamily> {
    let (names, addresses) = (spec.at("ipFamilies"), spec.at("clusterIPs"));
    let mut families: Vec<_> =
        names.items().filter_map(|name| IpFamily::from_name(name.text())).collect();
    for address in addresses.items().skip(names.len()) {
        let Some(family) = IpFamily::of_text(address.text()) else { break };
        if ranges.get(family).is_none() {
            let message = format!("{} is not configured on this cluster", family.name());
            address.with(addresses.value).invalid(errors, message);
        }
        families.push(family);
    }
    families
}

fn validate_configured(spec: &At, ranges: ServiceRanges, errors: &mut FieldErrors) {
    let policy = spec.at("ipFamilyPolicy");
    if policy.text() == REQUIRE && ranges.secondary.is_none() {
        policy.invalid(errors, "this cluster is not configured for dual-stack services");
    }
    for name in spec.at("ipFamilies").items() {
        if IpFamily::from_name(name.text()).and_then(|family| ranges.get(family)).is_none() {
            name.invalid(errors, "not configured on this cluster");
        }
    }
}
