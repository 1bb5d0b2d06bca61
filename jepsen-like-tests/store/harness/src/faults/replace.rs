//! Replaces a member through etcd's API, as an operator does after its disk has failed.
//!
//! Must not know: why the member is replaced.

use anyhow::{Context as _, Result};
use proto::etcdserverpb as pb;
use services::etcdserverpb::cluster_client::ClusterClient;

use crate::pause;
use crate::process::{self, Member};
use crate::rounds::RECOVERY_DEADLINE;

/// The flag with which a member joins a running cluster.
const JOIN_FLAG: &str = "--initial-cluster-state=existing";

/// Replaces a member with an empty one that has the same name and URLs, and starts it.
pub(crate) async fn replace_member(member: &mut Member, healthy_url: &str) -> Result<()> {
    member.kill()?;
    let peer_urls = vec![member.flag("--initial-advertise-peer-urls")?.to_owned()];
    let mut cluster = ClusterClient::new(process::dial(healthy_url).await?);
    // A failed call may still have taken effect, so each attempt starts by reading the member list.
    let mut advance = async || {
        let list = cluster.member_list(pb::MemberListRequest { linearizable: true }).await?;
        match list.get_ref().members.iter().find(|listed| listed.peer_urls == peer_urls) {
            Some(listed) if listed.name.is_empty() => return Ok(true),
            Some(old) => drop(cluster.member_remove(pb::MemberRemoveRequest { id: old.id }).await?),
            None => {
                let add = pb::MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: false };
                cluster.member_add(add).await?;
            }
        }
        Ok::<_, tonic::Status>(false)
    };
    pause::until("replacing a member", RECOVERY_DEADLINE, async || match advance().await {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    for entry in std::fs::read_dir(member.data_path()?)? {
        let path = entry?.path();
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        removed.with_context(|| format!("removing {}", path.display()))?;
    }
    member.add_argument(JOIN_FLAG.to_owned());
    member.start()
}
