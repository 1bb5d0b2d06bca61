//! Builds the service and message tables of the compatibility page from the protobuf descriptors.
//!
//! Invariants: a message is listed once, under the first RPC that uses it; messages shared by
//! several services come last. Must not know: the meaning of a field.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

use super::fields;
use super::rpcs::{RPCS, RpcSupport};
use super::support::{Counts, SAME, SupportClaim};

/// Whether a message is part of a request or of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallSide {
    Request,
    Response,
}

/// A message and the first RPC that uses it.
#[derive(Debug, Clone)]
pub(super) struct MessageEntry {
    pub(super) message: MessageDescriptor,
    pub(super) method: &'static RpcSupport,
    pub(super) side: CallSide,
    /// Whether RPCs of more than one service use the message.
    pub(super) shared: bool,
}

/// Returns the descriptors of all served services and messages, including gRPC's health service.
pub(super) fn pool() -> DescriptorPool {
    let mut pool = DescriptorPool::decode(services::DESCRIPTORS).expect("made by the same build");
    pool.decode_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .expect("the crate's own descriptors");
    pool
}

/// Returns every message of every RPC, in page order.
pub(super) fn entries(pool: &DescriptorPool) -> Vec<MessageEntry> {
    let mut found: Vec<MessageEntry> = Vec::new();
    let mut services: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for method in RPCS {
        let Some(service) = pool.get_service_by_name(method.service.name()) else { continue };
        let Some(described) = service.methods().find(|one| one.name() == method.name) else {
            continue;
        };
        let sides =
            [(described.input(), CallSide::Request), (described.output(), CallSide::Response)];
        for (message, side) in sides {
            let mut open = vec![message];
            let mut seen = BTreeSet::new();
            while let Some(message) = open.pop() {
                if !seen.insert(message.full_name().to_owned()) {
                    continue;
                }
                let users = services.entry(message.full_name().to_owned()).or_default();
                users.insert(method.service.name());
                if !found.iter().any(|entry| entry.message == message) {
                    found.push(MessageEntry {
                        message: message.clone(),
                        method,
                        side,
                        shared: false,
                    });
                }
                let inner: Vec<_> = message.fields().filter_map(|f| inner(&f.kind())).collect();
                open.extend(inner.into_iter().rev());
            }
        }
    }
    for entry in &mut found {
        entry.shared = services[entry.message.full_name()].len() > 1;
    }
    found
}

fn inner(kind: &Kind) -> Option<MessageDescriptor> {
    match kind {
        Kind::Message(message) => Some(message.clone()),
        _ => None,
    }
}

/// Groups the fields of a message into table rows. Fields without their own note share one row.
pub(super) fn rows(entry: &MessageEntry) -> Vec<(Vec<String>, Option<&'static SupportClaim>)> {
    let mut plain = Vec::new();
    let mut special = Vec::<(Vec<String>, &SupportClaim)>::new();
    for field in entry.message.fields() {
        let name = field.name().to_owned();
        match fields::find(entry.message.name(), &name) {
            None => plain.push(name),
            Some(standing) => match special.last_mut() {
                Some((names, last)) if std::ptr::eq(*last, standing) => names.push(name),
                _ => special.push((vec![name], standing)),
            },
        }
    }
    let plain = (!plain.is_empty()).then_some((plain, None));
    plain.into_iter().chain(special.into_iter().map(|(names, one)| (names, Some(one)))).collect()
}

/// Returns the services section of the page, and the number of request fields and response fields
/// at each support level.
pub(super) fn services() -> (String, [Counts; 2]) {
    let pool = pool();
    let entries = entries(&pool);
    let mut counts = [Counts::default(), Counts::default()];
    let mut part = String::new();
    let mut service = None;
    for method in RPCS {
        if service == Some(method.service) {
            continue;
        }
        service = Some(method.service);
        part.push_str(&format!("\n## {}\n\n", method.service.name()));
        part.push_str("| RPC | state | note |\n|---|---|---|\n");
        for method in RPCS.iter().filter(|one| one.service == method.service) {
            part.push_str(&format!("| {} | {}\n", method.name, method.support.cells()));
        }
        let own = entries.iter().filter(|one| one.method.service == method.service);
        table(own.filter(|one| !one.shared), &mut counts, &mut part);
    }
    part.push_str("\n## Messages of several services\n");
    table(entries.iter().filter(|one| one.shared), &mut counts, &mut part);
    (part, counts)
}

fn table<'a>(
    entries: impl Iterator<Item = &'a MessageEntry>,
    counts: &mut [Counts; 2],
    part: &mut String,
) {
    let mut text = String::new();
    for entry in entries {
        let side = usize::from(entry.side == CallSide::Response);
        let mut name = entry.message.name();
        for (fields, standing) in rows(entry) {
            // An RPC's improvements or absence are not repeated for each field.
            let standing = standing.unwrap_or(&SAME);
            fields.iter().for_each(|_| counts[side].add(standing.state));
            let fields: Vec<_> = fields.iter().map(|field| format!("`{field}`")).collect();
            let cells = standing.cells();
            text.push_str(&format!("| {name} | {} | {cells}\n", fields.join(", ")));
            name = "";
        }
        if entry.message.fields().len() == 0 {
            text.push_str(&format!("| {name} | – | {}\n", SAME.cells()));
        }
    }
    if !text.is_empty() {
        part.push_str("\n| message | fields | state | note |\n|---|---|---|---|\n");
        part.push_str(&text);
    }
}
