//! Finds servers through a domain's SRV records, using the machine's DNS resolver.
//!
//! ```text
//! _etcd-server._tcp.example.com  SRV  <priority> <weight> <port> <host>
//! ```
//!
//! Invariant: a returned host contains only letters, digits, `-`, `_` and dots, so that it is safe
//! in a URL and in a comma-separated list.
//!
//! *Source*: RFC 2782; the error messages follow Go's. Must not know: what the servers are.

use std::cmp::Reverse;
use std::io;

use futures::future::BoxFuture;
use hickory_resolver::TokioResolver;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::proto::rr::rdata::SRV;

/// A server from an SRV record: its host name without the trailing dot, and its port.
type Server = (String, u16);

/// Looks up the servers of a TCP service in a domain, such as `etcd-server` in `example.com`. They
/// are sorted by ascending priority, then by descending weight.
///
/// *Errors*: the lookup fails or finds no record.
pub fn find_servers(
    service: String,
    domain: String,
) -> BoxFuture<'static, io::Result<Vec<Server>>> {
    Box::pin(async move {
        let name = format!("_{service}._tcp.{domain}");
        let found = look_up(&name).await;
        found
            .map(servers)
            .map_err(|error| io::Error::other(format!("lookup {name}: {}", reason(&error))))
    })
}

async fn look_up(name: &str) -> Result<Vec<SRV>, NetError> {
    let found = TokioResolver::builder_tokio()?.build()?.srv_lookup(name).await?;
    let records = found.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(server) => Some(server.clone()),
        _ => None,
    });
    Ok(records.collect())
}

fn reason(error: &NetError) -> String {
    if error.is_no_records_found() { "no such host".to_owned() } else { error.to_string() }
}

fn servers(mut records: Vec<SRV>) -> Vec<Server> {
    records.sort_by_key(|record| (record.priority, Reverse(record.weight)));
    let server = |record: &SRV| {
        let host = record.target.to_ascii().trim_end_matches('.').to_owned();
        is_host(&host).then_some((host, record.port))
    };
    records.iter().filter_map(server).collect()
}

fn is_host(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && name.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::rr::Name;

    use super::*;

    #[test]
    fn servers_are_sorted_by_priority_and_weight_and_invalid_hosts_are_dropped() {
        let record = |priority, weight, port, labels: &[&str]| {
            let labels = labels.iter().map(|label| label.as_bytes());
            SRV::new(priority, weight, port, Name::from_labels(labels).expect("a name"))
        };
        let records = vec![
            record(2, 0, 1, &["c"]),
            record(1, 1, 2, &["b"]),
            record(1, 9, 3, &["a", "b"]),
            record(0, 0, 4, &[]),
            record(0, 0, 5, &["x,y=z"]),
        ];
        let wanted = [("a.b", 3), ("b", 2), ("c", 1)];
        assert_eq!(servers(records), wanted.map(|(host, port)| (host.to_owned(), port)));
    }
}
