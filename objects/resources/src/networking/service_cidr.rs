//! ServiceCIDR: an IP range from which cluster IPs are allocated to Services.

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::texts;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{ResourceRule, StatusMetadata};
use serde_json::json;

/// The validation, storage rules and table columns of ServiceCIDR.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: |it, errors| validate_networks(&it.at("spec.cidrs"), errors),
        update: |new, old, errors| {
            let (now, was) = (new.at("spec.cidrs"), old.at("spec.cidrs"));
            let adds_family = (was.len(), now.len()) == (1, 2);
            if now.len() != was.len() && !adds_family {
                return now.invalid(errors, "field is immutable");
            }
            for (network, before) in now.items().zip(was.items()) {
                checks::immutable(&network, &before, errors);
            }
            if adds_family {
                validate_networks(&now, errors);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule { status_metadata: StatusMetadata::KeepAll, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("networking.k8s.io", "ServiceCIDR")
};

fn validate_networks(list: &At, errors: &mut FieldErrors) {
    if list.is_empty() {
        return list.required(errors, "at least one CIDR required");
    }
    if list.len() > 2 {
        // Compat: the error shows the whole spec.
        let bad_value = BadValue::Raw(format!("{{\"CIDRs\":{}}}", list.value));
        return list.invalid_as(errors, bad_value, "may only hold up to 2 values");
    }
    for network in list.items() {
        if ip::unambiguous_network(&network, errors)
            && let Some(canonical) = ip::respell_network(network.text())
        {
            network.invalid(errors, format!("must be in canonical form (\"{canonical}\")"));
        }
    }
    let v4: Vec<bool> = list
        .items()
        .filter_map(|network| ip::parse_network(network.text()))
        .map(|network| network.addr().to_canonical().is_ipv4())
        .collect();
    if v4.len() == 2 && v4[0] == v4[1] {
        let message = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and \
            2001:db8::/64";
        list.invalid(errors, message);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("CIDRs", "The IP ranges for Service addresses.", |object, _| {
        json!(texts(object, "spec.cidrs").join(","))
    }),
    AGE,
]);
