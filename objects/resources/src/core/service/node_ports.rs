//! The allocated node ports: a single `RangeAllocation` in the store, updated with
//! compare-and-swap.
//!
//! Invariant: Engram never changes the `range` of the allocation, because other servers depend on
//! it: release 0.2 assumes the default range, and kube-apiserver expects the range that it wrote.
//! Ports outside that range are kept in an annotation, which both preserve.
//!
//! Must not know: which Service uses a port.

use std::collections::BTreeSet;

use api_base::status::Status;
use api_base::validation::edit;
use api_storage::storage::{Revision, WriteOutcome};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use registry::{PortRange, Registry, ServedResource, errors};
use schema::Value;
use serde_json::json;

const PORTS_KEY: &str = "/ranges/servicenodeports";
/// The annotation with the ports outside the allocation's range, as a bitmap that starts at port 0.
const OTHER_PORTS: &str = "engram.dev/other-ports";
/// The maximum number of attempts to write the node port allocation.
const ATTEMPTS_MAX: usize = 1000;

/// Updates the node port allocation with `f`, and retries after a conflict.
pub async fn change_ports<F>(
    registry: &Registry,
    resource: &ServedResource,
    dry_run: bool,
    mut f: F,
) -> Result<(), Status>
where
    F: FnMut(&mut BTreeSet<u16>) -> Result<(), Status> + Send,
{
    let failed = |error| errors::from_storage_error(resource, "update", &error);
    let storage = registry.store_for(PORTS_KEY);
    let mut stored = storage.get(PORTS_KEY).await.map_err(failed)?.stored;
    for _ in 0..ATTEMPTS_MAX {
        let mut ports = match &stored {
            Some(stored) => NodePorts::read(&stored.value)?,
            None => NodePorts::empty(),
        };
        let before = ports.taken.clone();
        f(&mut ports.taken)?;
        if dry_run || ports.taken == before {
            return Ok(());
        }
        let value = ports.write()?;
        let revision = stored.as_ref().map_or(Revision::NONE, |stored| stored.revision);
        let written = match revision {
            Revision::NONE => storage.create(PORTS_KEY, value.into(), None).await,
            at => storage.replace(PORTS_KEY, at, value.into(), None).await,
        };
        match written.map_err(failed)? {
            WriteOutcome::Done { .. } => return Ok(()),
            WriteOutcome::Changed { current, .. } => stored = current,
        }
    }
    Err(Status::too_many_requests("too many services at the same time", 1))
}

/// Returns the allocated node ports and the revision of their last change.
pub async fn taken_ports(
    registry: &Registry,
    resource: &ServedResource,
) -> Result<(BTreeSet<u16>, Revision), Status> {
    let got = registry.store_for(PORTS_KEY).get(PORTS_KEY).await;
    let got = got.map_err(|error| errors::from_storage_error(resource, "get", &error))?;
    let Some(stored) = got.stored else { return Ok((BTreeSet::new(), Revision::NONE)) };
    Ok((NodePorts::read(&stored.value)?.taken, stored.revision))
}

/// Replaces the allocated node ports, unless the allocation changed after `revision`. Returns
/// whether they were replaced.
pub async fn replace_ports_at(
    registry: &Registry,
    resource: &ServedResource,
    taken: BTreeSet<u16>,
    revision: Revision,
) -> Result<bool, Status> {
    let failed = |error| errors::from_storage_error(resource, "update", &error);
    let storage = registry.store_for(PORTS_KEY);
    let ports = match storage.get(PORTS_KEY).await.map_err(failed)?.stored {
        Some(stored) => NodePorts::read(&stored.value)?,
        None => NodePorts::empty(),
    };
    let value = NodePorts { taken, ..ports }.write()?;
    let written = storage.replace(PORTS_KEY, revision, value.into(), None).await;
    Ok(matches!(written.map_err(failed)?, WriteOutcome::Done { .. }))
}

/// Returns the range of node ports if a stored key and value are those of their allocation.
pub fn read_port_range(key: &str, value: &[u8]) -> Option<PortRange> {
    (key == PORTS_KEY).then(|| NodePorts::read(value).ok()).flatten().map(|ports| ports.range)
}

/// A decoded `RangeAllocation`.
struct NodePorts {
    object: Value,
    range: PortRange,
    taken: BTreeSet<u16>,
}

impl NodePorts {
    fn empty() -> Self {
        let range = PortRange::default();
        let object = json!({
            "apiVersion": "v1", "kind": "RangeAllocation", "metadata": {},
            "range": range.to_string(),
        });
        Self { object, range, taken: BTreeSet::new() }
    }

    fn read(value: &[u8]) -> Result<Self, Status> {
        let object: Value = if value.starts_with(&schema::protobuf::MAGIC) {
            let schema = schema::types::Schema::builtin();
            schema::protobuf::decode(schema, value).map_err(Status::internal)?.1
        } else {
            serde_json::from_slice(value).map_err(Status::internal)?
        };
        let range = object["range"].as_str().unwrap_or_default();
        let range: PortRange = range.parse().map_err(Status::internal)?;
        let mut taken = decode_bitmap(&object["data"], *range.ports().start())?;
        taken.extend(decode_bitmap(&object["metadata"]["annotations"][OTHER_PORTS], 0)?);
        Ok(Self { object, range, taken })
    }

    fn write(mut self) -> Result<Vec<u8>, Status> {
        let range = self.range.ports();
        let (inside, outside): (Vec<u16>, Vec<u16>) =
            self.taken.into_iter().partition(|port| range.contains(port));
        edit::set(&mut self.object, "data", encode_bitmap(&inside, *range.start()));
        if let Some(metadata) = edit::ensure_object(&mut self.object, "metadata") {
            edit::remove(metadata, "annotations");
            if !outside.is_empty() {
                let annotations = json!({OTHER_PORTS: encode_bitmap(&outside, 0)});
                edit::set(metadata, "annotations", annotations);
            }
        }
        serde_json::to_vec(&self.object).map_err(Status::internal)
    }
}

/// Encodes ascending ports as a big-endian number without leading zero bytes, as Go's `big.Int`
/// writes it. Bit n stands for the port `first + n`.
fn encode_bitmap(ports: &[u16], first: u16) -> String {
    let mut bytes = Vec::new();
    for bit in ports.iter().map(|port| usize::from(port - first)) {
        bytes.resize(bit / 8 + 1, 0_u8);
        bytes[bit / 8] |= 1 << (bit % 8);
    }
    bytes.reverse();
    STANDARD.encode(bytes)
}

fn decode_bitmap(text: &Value, first: u16) -> Result<BTreeSet<u16>, Status> {
    let bytes = values::base64::decode(text.as_str().unwrap_or_default());
    let bytes = bytes.map_err(Status::internal)?.into_iter().rev();
    let bits = bytes.flat_map(|byte| (0..8).map(move |bit| byte & (1 << bit) != 0));
    Ok((first..=u16::MAX).zip(bits).filter_map(|(port, is_set)| is_set.then_some(port)).collect())
}
