//! Endpoints: all addresses behind a Service, in a single object.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{SHOWN_MAX, integer, items, text};
use api_base::validation::at::At;
use api_base::validation::edit::{each, fill_zero};
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::add_warnings;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use schema::Value;
use serde_json::json;
use values::formats;

/// The definition of the Endpoints kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |object| {
            each(object, "subsets", |subset| {
                each(subset, "ports", |port| fill_zero(port, "protocol", "TCP"));
            });
        },
        warnings: |object, _| warnings(&At::root(object)),
        create: |object, errors| validate_subsets(&object.at("subsets"), errors),
        update: |new, old, errors| {
            if new.at("subsets").value != old.at("subsets").value {
                validate_subsets(&new.at("subsets"), errors);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule {
        prefix: "services/endpoints",
        create_on_update: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("", "Endpoints")
};

pub(crate) const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];

/// Returns warnings for addresses that are not in canonical form, unless a controller wrote them.
fn warnings(endpoints: &At) -> Vec<String> {
    let mut warnings = Vec::new();
    let manager = endpoints.at("metadata.labels").key("endpoints.kubernetes.io/managed-by").text();
    for subset in endpoints.at("subsets").items().filter(|_| manager != "endpoint-controller") {
        for list in ["addresses", "notReadyAddresses"] {
            let addresses = subset.at(list);
            let found = addresses.items().filter_map(|it| ip::warning(&it.at("ip")));
            add_warnings(&mut warnings, found);
        }
    }
    warnings
}

fn validate_subsets(list: &At, errors: &mut FieldErrors) {
    for subset in list.items() {
        let (ready, not_ready) = (subset.at("addresses"), subset.at("notReadyAddresses"));
        if ready.len() + not_ready.len() == 0 {
            subset.required(errors, "must specify `addresses` or `notReadyAddresses`");
        }
        for address in ready.items().chain(not_ready.items()) {
            let number = address.at("ip");
            ip::unambiguous(&number, errors);
            checks::optional_format(&address.at("hostname"), errors, formats::dns_label);
            if address.has("nodeName") {
                checks::format(&address.at("nodeName"), errors, formats::dns_subdomain);
            }
            if ip::parse(number.text()).is_none() {
                number.invalid_as(errors, number.text(), "must be a valid IP address");
            }
            ip::usable(&number, errors);
        }
        let ports = subset.at("ports");
        for port in ports.items() {
            let name = port.at("name");
            if ports.len() > 1 && name.is_empty() {
                name.required(errors, "");
            }
            checks::optional_format(&name, errors, formats::dns_label);
            checks::port_number(&port.at("port"), errors);
            checks::required_one_of(&port.at("protocol"), errors, &PROTOCOLS);
            if port.has("appProtocol") {
                checks::format(&port.at("appProtocol"), errors, formats::qualified_name);
            }
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Endpoints", "The ready addresses and their ports.", |object, _| {
        json!(addresses_with_ports(object))
    }),
    AGE,
]);

pub(crate) fn addresses_with_ports(object: &Value) -> String {
    let subsets = items(object, "subsets");
    if subsets.is_empty() {
        return "<none>".to_owned();
    }
    // There is one entry for each combination of address and port, so only the entries that are
    // displayed are formatted.
    let (mut displayed, mut count) = (Vec::new(), 0);
    for subset in subsets {
        let hosts = items(subset, "addresses").iter().map(|address| text(address, "ip"));
        let ports = items(subset, "ports");
        count += hosts.len() * ports.len().max(1);
        let remaining = SHOWN_MAX - displayed.len();
        if ports.is_empty() {
            displayed.extend(hosts.take(remaining).map(str::to_owned));
        } else {
            let entries_for_port =
                |port| hosts.clone().map(move |it| host_port(it, integer(port, "port")));
            displayed.extend(ports.iter().flat_map(entries_for_port).take(remaining));
        }
    }
    match count - displayed.len() {
        0 => displayed.join(","),
        more => format!("{} + {more} more...", displayed.join(",")),
    }
}

fn host_port(host: &str, port: i64) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
