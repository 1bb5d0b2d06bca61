//! Service: a single address for a set of pods. A separate step allocates its addresses before
//! validation.

pub mod addresses;
pub(crate) mod columns;
mod ip_families;
pub mod node_ports;
mod port_choice;
mod ranges;
pub mod resolver;
mod service_type;
mod validation;

use api_base::selector::FieldLabels;
use api_base::status::{FieldErrors, Status};
use api_base::validation::at::At;
use api_base::validation::edit::{self, each, ensure_object, fill, fill_zero, is_zero, set};
use api_base::validation::ip;
use api_base::validation::metadata::NameRule;
use async_trait::async_trait;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalars};
use registry::{Behaviour, IpFamily, Registry, Target, object};
use schema::Value;
use serde_json::json;

use self::addresses::Allocator;
use self::columns::COLUMNS;

/// The defaults, validation, storage rules and table columns of Service.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Label,
        default,
        default_stored: |service| edit::with(service, "spec", default_stored),
        prepare_create: |service| edit::with(service, "spec", sync_cluster_ips),
        prepare_update,
        warnings,
        status_warnings: |service| {
            let ingress = service.at("status.loadBalancer.ingress");
            ingress
                .items()
                .filter_map(|it| ip::warning(&it.with(it.at("ip").value)))
                .take(registry::WARNINGS_MAX)
                .collect()
        },
        create: validation::validate,
        update: |new, old, errors| {
            validation::validate_cluster_ips_update(&new.at("spec"), &old.at("spec"), errors);
            validation::validate_load_balancer_update(&new.at("spec"), &old.at("spec"), errors);
            validation::validate(new, errors);
        },
        status: |new, _, errors| {
            let ingress = new.at("status.loadBalancer.ingress");
            if !ingress.is_empty() && new.text_of("spec.type") != "LoadBalancer" {
                ingress.forbidden(errors, "may only be used when `spec.type` is 'LoadBalancer'");
            } else {
                validation::validate_load_balancer_status(&new.at("status.loadBalancer"), errors);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule {
        prefix: "services/specs",
        create_on_update: true,
        returns_deleted: true,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &Services,
    ..Kind::of("", "Service")
};

struct Services;

#[async_trait]
#[outline::bodies]
impl Behaviour for Services {
    fn default_stored(&self, service: &mut Value, primary: IpFamily) {
        edit::with(service, "spec", |spec| ip_families::default_stored(spec, primary));
    }

    async fn allocate(
        &self,
        registry: &Registry,
        target: &Target,
        new: &mut Value,
        old: Option<&Value>,
        dry_run: bool,
    ) -> Result<(), Status> {
        Allocator { registry, resource: &target.resource, dry_run }.take(new, old).await
    }

    async fn release(&self, registry: &Registry, gone: &Value, stays: Option<&Value>) {
        addresses::release(registry, gone, stays).await;
    }
}

/// Builds the 422 error for a Service whose addresses or node ports cannot be allocated.
fn reject(service: &Value, errors: FieldErrors) -> Status {
    Status::invalid("", "Service", object::text(service, "name"), errors)
}

/// The default timeout of `ClientIP` session affinity. *Units*: seconds.
const AFFINITY_DEFAULT: i64 = 10_800;

fn default(service: &mut Value) {
    let Some(spec) = ensure_object(service, "spec") else { return };
    fill_zero(spec, "sessionAffinity", "None");
    match edit::text(spec, "sessionAffinity") {
        "None" => edit::remove(spec, "sessionAffinityConfig"),
        "ClientIP" if spec.pointer("/sessionAffinityConfig/clientIP/timeoutSeconds").is_none() => {
            let config = json!({ "clientIP": { "timeoutSeconds": AFFINITY_DEFAULT } });
            set(spec, "sessionAffinityConfig", config);
        }
        _ => {}
    }
    fill_zero(spec, "type", "ClusterIP");
    each(spec, "ports", |port| {
        fill_zero(port, "protocol", "TCP");
        if is_zero(port.get("targetPort")) {
            let number = port.get("port").cloned().unwrap_or(json!(0));
            set(port, "targetPort", number);
        }
    });
    let kind = edit::text(spec, "type").to_owned();
    let outside = matches!(kind.as_str(), "NodePort" | "LoadBalancer")
        || (kind == "ClusterIP" && !is_zero(spec.get("externalIPs")));
    if outside {
        fill_zero(spec, "externalTrafficPolicy", "Cluster");
    }
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer" | "ClusterIP") {
        fill(spec, "internalTrafficPolicy", "Cluster");
    }
    if kind == "LoadBalancer" {
        fill(spec, "allocateLoadBalancerNodePorts", true);
        each(service, "status.loadBalancer.ingress", |ingress| {
            if !is_zero(ingress.get("ip")) {
                fill(ingress, "ipMode", "VIP");
            }
        });
    }
}

/// Fills the fields that Services from before Kubernetes 1.20 lack.
fn default_stored(spec: &mut Value) {
    sync_cluster_ips(spec);
    if edit::text(spec, "type") == "ExternalName" {
        edit::remove(spec, "internalTrafficPolicy");
    }
}

/// Copies `clusterIP` into `clusterIPs` if that list is empty.
fn sync_cluster_ips(spec: &mut Value) {
    let single = edit::text(spec, "clusterIP").to_owned();
    if !single.is_empty() && is_zero(spec.get("clusterIPs")) {
        set(spec, "clusterIPs", json!([single]));
    }
}

fn prepare_update(new: &mut Value, old: &Value) {
    if new["spec"]["type"].as_str() != Some("LoadBalancer") {
        edit::with(new, "status", |status| set(status, "loadBalancer", json!({})));
    }
    service_type::prepare_for_update(new, old);
}

/// Returns warnings for fields that are deprecated, or ignored for this type of Service.
fn warnings(new: &Value, _: Option<&Value>) -> Vec<String> {
    let Some(spec) = new.get("spec") else { return Vec::new() };
    let kind = edit::text(spec, "type");
    let headless = kind == "ClusterIP" && edit::text(spec, "clusterIP") == "None";
    let outside = !is_zero(spec.get("externalIPs"));
    let named = kind == "ExternalName";
    let close = edit::text(spec, "trafficDistribution") == "PreferClose";
    let sticky = edit::text(spec, "sessionAffinity") != "None";
    let candidates = [
        (
            !new["metadata"]["annotations"][validation::TOPOLOGY_HINTS].is_null(),
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use \
             service.kubernetes.io/topology-mode instead",
        ),
        (
            headless && !edit::text(spec, "loadBalancerIP").is_empty(),
            "spec.loadBalancerIP is ignored for headless services",
        ),
        (headless && outside, "spec.externalIPs is ignored for headless services"),
        (headless && sticky, "spec.SessionAffinity is ignored for headless services"),
        (
            !headless && !named && outside,
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
        ),
        (named && outside, "spec.externalIPs is ignored when spec.type is \"ExternalName\""),
        (
            !named && !edit::text(spec, "externalName").is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
        (close, "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\""),
    ];
    let messages =
        candidates.iter().filter(|(is, _)| *is).map(|(_, message)| (*message).to_owned());
    let service = At::root(new);
    let (external, balancer) = (service.at("spec.externalIPs"), service.at("spec.loadBalancerIP"));
    let ranges = service.at("spec.loadBalancerSourceRanges");
    let internal = service.at("spec.clusterIPs");
    let addresses = internal.items().chain(external.items()).chain([balancer]);
    let of_addresses = addresses.filter_map(|it| ip::warning(&it));
    messages
        .chain(of_addresses)
        .chain(ranges.items().flat_map(|it| ip::network_warnings(&it)))
        .take(registry::WARNINGS_MAX)
        .collect()
}

const FIELDS: FieldLabels =
    FieldLabels::of(&[NAME_FIELD, NAMESPACE_FIELD, "spec.clusterIP", "spec.type"]);

fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["spec.clusterIP", "spec.type"])
}
