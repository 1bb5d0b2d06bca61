//! The table columns of Service.

use std::collections::BTreeSet;

use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{integer, items, labels, text, text_or, texts};
use schema::Value;
use serde_json::json;

pub(crate) const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Type", "How the service is reached.", |object, _| {
        json!(text(object, "spec.type"))
    }),
    Column::string("Cluster-IP", "The IP address inside the cluster.", |object, _| {
        json!(texts(object, "spec.clusterIPs").first().copied().unwrap_or("<none>"))
    }),
    Column::string("External-IP", "The addresses outside the cluster.", |object, _| {
        json!(external_addresses(object))
    }),
    Column::string("Port(s)", "The service ports and node ports.", |object, _| {
        json!(service_ports(object))
    }),
    AGE,
    Column::string("Selector", "The selector of the backend pods.", |object, _| {
        json!(labels(object, "spec.selector"))
    })
    .wide(),
]);

fn external_addresses(service: &Value) -> String {
    let mut addresses = texts(service, "spec.externalIPs");
    match text(service, "spec.type") {
        "ClusterIP" | "NodePort" if addresses.is_empty() => "<none>".to_owned(),
        "ClusterIP" | "NodePort" => addresses.join(","),
        "LoadBalancer" => {
            let mut all = load_balancer(service);
            all.append(&mut addresses);
            if all.is_empty() { "<pending>".to_owned() } else { all.join(",") }
        }
        "ExternalName" => text(service, "spec.externalName").to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

/// Returns the sorted IP addresses or host names from the load balancer status.
pub(crate) fn load_balancer(object: &Value) -> Vec<&str> {
    let points = items(object, "status.loadBalancer.ingress").iter();
    let points = points.map(|point| text_or(point, "ip", text(point, "hostname")));
    let sorted: BTreeSet<_> = points.filter(|point| !point.is_empty()).collect();
    sorted.into_iter().collect()
}

fn service_ports(service: &Value) -> String {
    let port = |port: &Value| {
        let (number, protocol) = (integer(port, "port"), text(port, "protocol"));
        match integer(port, "nodePort") {
            node_port if node_port > 0 => format!("{number}:{node_port}/{protocol}"),
            _ => format!("{number}/{protocol}"),
        }
    };
    let ports: Vec<_> = items(service, "spec.ports").iter().map(port).collect();
    if ports.is_empty() { "<none>".to_owned() } else { ports.join(",") }
}
