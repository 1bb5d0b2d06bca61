//! Maintains the Lease in `kube-system` that announces this API server, and deletes the expired
//! Leases of other servers.
//!
//! Compat: the name, the labels and the duration are kube-apiserver's, so a machine keeps its Lease
//! when it changes between the two programs.

use std::time::Duration;

use api_base::status::Status;
use api_base::tables::read::{integer, text};
use jiff::Timestamp;
use registry::Registry;
use registry::system_objects::{SystemObjects, SystemWrite};
use schema::Value;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use values::time::{Time, parse_saturating};

const GROUP: &str = "coordination.k8s.io";
const NAMESPACE: &str = "kube-system";
const IDENTITY_LABEL: &str = "apiserver.kubernetes.io/identity";
const COMPONENT: &str = "kube-apiserver";
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// The interval for a server whose heartbeats already show that it is alive.
const RENEW_INTERVAL_WITH_HEARTBEATS: Duration = Duration::from_secs(300);
/// The duration of a Lease, and the interval at which expired Leases are deleted.
const DURATION: Duration = Duration::from_secs(3600);

/// Renews and collects Leases until the future is dropped.
pub(crate) async fn run_controller(registry: &Registry, host_name: &str, has_heartbeats: bool) {
    let Some(leases) = SystemObjects::for_resource(registry, GROUP, "leases") else { return };
    let name = lease_name(host_name);
    let holder = format!("{name}_{}", registry.seams().uid());
    let renew = async {
        loop {
            // After a failed read, the creation of an existing lease fails without harm.
            let found = leases.get(Some(NAMESPACE), &name).await.ok().flatten();
            let (mut lease, write): (_, fn(_) -> _) = match found {
                Some(lease) => (lease, SystemWrite::Update),
                None => (
                    json!({"metadata": {"name": name, "namespace": NAMESPACE}}),
                    SystemWrite::Create,
                ),
            };
            lease["metadata"]["labels"][IDENTITY_LABEL] = COMPONENT.into();
            lease["metadata"]["labels"]["kubernetes.io/hostname"] = host_name.into();
            lease["spec"] = json!({
                "holderIdentity": holder,
                "leaseDurationSeconds": DURATION.as_secs(),
                "renewTime": Time::from(Timestamp::now()).to_micros_text(),
            });
            let may_wait = leases.write_all(vec![write(lease)]).await && has_heartbeats;
            let pause = if may_wait { RENEW_INTERVAL_WITH_HEARTBEATS } else { RENEW_INTERVAL };
            tokio::time::sleep(pause).await;
        }
    };
    let collect = async {
        loop {
            if let Err(status) = delete_expired(registry, &leases, &name).await {
                tracing::warn!(error = status.message, "failed to list the leases of API servers");
            }
            tokio::time::sleep(DURATION).await;
        }
    };
    tokio::join!(renew, collect);
}

/// Deletes the expired Leases of other servers. The deletion of a Lease that has just been renewed
/// fails on its resource version.
pub(crate) async fn delete_expired(
    registry: &Registry,
    leases: &SystemObjects<'_>,
    own_name: &str,
) -> Result<(), Status> {
    for listed in registry.list_cached((GROUP, "v1", "leases"), Some(NAMESPACE)).await? {
        // The listed copy has no resource version.
        let Some(lease) = leases.cached(Some(NAMESPACE), text(&listed, "metadata.name")) else {
            continue;
        };
        let metadata = &lease["metadata"];
        if metadata["labels"][IDENTITY_LABEL] == COMPONENT
            && metadata["name"] != own_name
            && has_expired(&lease)
        {
            leases.write_all(vec![SystemWrite::Delete(lease)]).await;
        }
    }
    Ok(())
}

fn has_expired(lease: &Value) -> bool {
    let seconds = integer(lease, "spec.leaseDurationSeconds");
    parse_saturating(text(lease, "spec.renewTime"))
        .is_none_or(|renewed| Timestamp::now().as_second() - renewed.as_second() > seconds)
}

/// Derives the name from the first 128 bits of a hash, in lowercase base32.
fn lease_name(host_name: &str) -> String {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let mut hash = Sha256::new();
    for part in [host_name, COMPONENT] {
        hash.update(u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
        hash.update(part);
    }
    let bits = u128::from_be_bytes(hash.finalize()[..16].try_into().expect("16 bytes"));
    let digits = (0..128).step_by(5).map(|at| char::from(DIGITS[((bits << at) >> 123) as usize]));
    "apiserver-".chars().chain(digits).collect()
}
