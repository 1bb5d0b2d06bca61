//! The allocated node ports: a single `RangeAllocation` in the store, updated with
//! compare-and-swap.
//!
//! Must not know: which Service uses a port.

use api_base::status::Status;
use api_storage::storage::{Revision, WriteOutcome};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use registry::{Registry, ServedResource, errors};
use schema::Value;
use serde_json::json;

const PORTS_KEY: &str = "/ranges/servicenodeports";
pub(crate) const PORT_MIN: u16 = 30_000;
pub(crate) const PORT_MAX: u16 = 32_767;
/// The maximum number of attempts to write the node port allocation.
const ATTEMPTS_MAX: usize = 1000;

/// Updates the node port allocation with `f`, and retries after a conflict.
pub(crate) async fn change_ports<F>(
    registry: &Registry,
    resource: &ServedResource,
    dry_run: bool,
    mut f: F,
) -> Result<(), Status>
where
    F: FnMut(&mut NodePorts) -> Result<(), Status> + Send,
{
    let failed = |error| errors::from_storage_error(resource, "update", &error);
    let storage = registry.storage();
    let mut stored = storage.get(PORTS_KEY).await.map_err(failed)?.stored;
    for _ in 0..ATTEMPTS_MAX {
        let mut ports = match &stored {
            Some(stored) => NodePorts::read(&stored.value)?,
            None => NodePorts::empty(),
        };
        f(&mut ports)?;
        if dry_run {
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
) -> Result<(Vec<u16>, Revision), Status> {
    let got = registry.storage().get(PORTS_KEY).await;
    let got = got.map_err(|error| errors::from_storage_error(resource, "get", &error))?;
    let Some(stored) = got.stored else { return Ok((Vec::new(), Revision::NONE)) };
    let ports = NodePorts::read(&stored.value)?;
    Ok(((PORT_MIN..=PORT_MAX).filter(|port| ports.has(*port)).collect(), stored.revision))
}

/// Frees node ports, unless the allocation changed after `revision`. Returns whether the ports were
/// freed.
pub async fn free_ports_at(
    registry: &Registry,
    resource: &ServedResource,
    unused: &[u16],
    revision: Revision,
) -> Result<bool, Status> {
    let failed = |error| errors::from_storage_error(resource, "update", &error);
    let storage = registry.storage();
    let Some(stored) = storage.get(PORTS_KEY).await.map_err(failed)?.stored else {
        return Ok(false);
    };
    let mut ports = NodePorts::read(&stored.value)?;
    unused.iter().for_each(|port| ports.set(*port, false));
    let written = storage.replace(PORTS_KEY, revision, ports.write()?.into(), None).await;
    Ok(matches!(written.map_err(failed)?, WriteOutcome::Done { .. }))
}

/// The bitmap of allocated node ports. It is stored as a big-endian number without leading zero
/// bytes, as Go's `big.Int` writes it. Bit n stands for the port `PORT_MIN + n`.
pub(crate) struct NodePorts {
    object: Value,
    /// The bitmap in little-endian order: port offset n is bit n%8 of byte n/8.
    bits: Vec<u8>,
}

impl NodePorts {
    fn empty() -> Self {
        let range = format!("{PORT_MIN}-{PORT_MAX}");
        let object = json!({
            "apiVersion": "v1", "kind": "RangeAllocation", "metadata": {}, "range": range,
        });
        Self { object, bits: Vec::new() }
    }

    fn read(value: &[u8]) -> Result<Self, Status> {
        let object = if value.starts_with(&schema::protobuf::MAGIC) {
            let schema = schema::types::Schema::builtin();
            schema::protobuf::decode(schema, value).map_err(Status::internal)?.1
        } else {
            serde_json::from_slice(value).map_err(Status::internal)?
        };
        let text = object["data"].as_str().unwrap_or_default();
        let mut bits = values::base64::decode(text).map_err(Status::internal)?;
        bits.reverse();
        Ok(Self { object, bits })
    }

    fn write(&self) -> Result<Vec<u8>, Status> {
        let mut bits = self.bits.clone();
        while bits.last() == Some(&0) {
            bits.pop();
        }
        bits.reverse();
        let mut object = self.object.clone();
        object["data"] = Value::from(STANDARD.encode(bits));
        serde_json::to_vec(&object).map_err(Status::internal)
    }

    fn place(port: u16) -> (usize, u8) {
        let n = usize::from(port - PORT_MIN);
        (n / 8, 1 << (n % 8))
    }

    pub(crate) fn has(&self, port: u16) -> bool {
        let (byte, bit) = Self::place(port);
        self.bits.get(byte).is_some_and(|found| found & bit != 0)
    }

    pub(crate) fn set(&mut self, port: u16, taken: bool) {
        if !(PORT_MIN..=PORT_MAX).contains(&port) {
            return;
        }
        let (byte, bit) = Self::place(port);
        if self.bits.len() <= byte {
            self.bits.resize(byte + 1, 0);
        }
        if taken {
            self.bits[byte] |= bit;
        } else {
            self.bits[byte] &= !bit;
        }
    }

    /// Picks a free node port for a Service that does not request a specific port. The lowest ports
    /// are used last, so that they stay free for Services that do.
    ///
    /// *Source*: kube-apiserver reserves 1/32 of its range in the same way: `calculateRangeOffset`.
    pub(crate) fn free_from(&self, random: u64) -> Option<u16> {
        const OTHERS: u16 = PORT_MIN + (PORT_MAX - PORT_MIN + 1) / 32;
        let search = |from: u16, to: u16| {
            let count = u64::from(to - from) + 1;
            let places = (0..count).map(|step| (random % count + step) % count);
            places
                .filter_map(|n| u16::try_from(n).ok())
                .map(|n| from + n)
                .find(|port| !self.has(*port))
        };
        search(OTHERS, PORT_MAX).or_else(|| search(PORT_MIN, OTHERS - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_86_ports_are_auto_assigned_only_when_all_others_are_taken() {
        let mut ports = NodePorts::empty();
        ports.set(30_080, true);
        for n in 0..2682 {
            let port = ports.free_from(n * 7919).expect("a port is free");
            assert!((30_086..=32_767).contains(&port), "{port}");
            ports.set(port, true);
        }
        for n in 0..85 {
            let port = ports.free_from(n * 7919).expect("a port is free");
            assert!((30_000..30_086).contains(&port), "{port}");
            ports.set(port, true);
        }
        assert_eq!(ports.free_from(1), None);
    }
}
