//! Connects a member to the crate `follow`, which is in charge while the cluster has a source.

use std::sync::{Arc, Weak};

use follow::{Backlog, FollowError, Follower, FollowerSettings, LocalMember, SourceDialer};
use prost::Message;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use raft_proto::log::mirror;
use store::{HashKv, Reader, Revision};
use tokio::sync::watch as channel;

use super::Member;
use super::error::ServeError;
use crate::config::ServerConfig;

pub(super) fn new_follower(
    member: &Weak<Member>,
    config: &ServerConfig,
    cluster_id: u64,
    reader: &Reader,
    backlog: &Arc<Backlog>,
) -> Follower {
    let settings = FollowerSettings {
        cluster_id,
        source: config.follow.source.clone(),
        compare_interval: config.follow.compare_interval,
        election_timeout: config.election_timeout,
        request_timeout: config.request_timeout(),
    };
    Follower::new(
        settings,
        reader.clone(),
        Arc::clone(backlog),
        Box::new(FollowingMember(member.clone())),
    )
}

impl Member {
    /// Starts the tasks that a cluster with a source needs. They are idle in any other cluster.
    pub fn start_following(self: &Arc<Self>, dialer: Box<dyn SourceDialer>) {
        self.follower.set_dialer(dialer);
        let (member, mut stopped) = (Arc::clone(self), self.stopped());
        raft::tasks::spawn(async move {
            let ended = async {
                drop(stopped.wait_for(|stopped| *stopped).await);
                // The forwarded writes in flight wait for their revisions to be copied.
                member.traffic.drained().await;
            };
            tokio::select! {
            biased;
            () = ended => {}
            () = Box::pin(member.follower.run()) => {}
            }
        });
    }

    /// Checks the space for copied revisions. The rows that a seed has superseded do not count.
    async fn has_space_for_events(&self, request: &Request, bytes: u64) -> bool {
        if self.reader.sizes().in_use_bytes + bytes >= self.config.quota_backend_bytes {
            drop(self.wait_physically_compacted(self.reader.compacted_revision()).await);
        }
        let checked = self.check_space(request, bytes).await;
        !matches!(checked, Err(ServeError::Etcd(EtcdError::NoSpace)))
    }

    /// Catches up before a call is authorized that the source will run as root. Permissions depend
    /// on the keys of leases too.
    pub(crate) async fn refresh_permissions(&self) -> Result<(), ServeError> {
        self.follower.check_readable()?;
        if self.follower.phase().copies_source() && self.reader.auth_enabled() {
            self.linearize().await?;
        }
        Ok(())
    }

    /// Serves a method of the Lease service that changes no key, in the cluster that times the
    /// leases.
    pub(crate) async fn call_leases<
        R: Message + Default + 'static,
        F: Future<Output = Result<R, ServeError>>,
    >(
        &self,
        method: &str,
        request: impl Message + Copy + 'static,
        serve_locally: impl Fn() -> F,
    ) -> Result<R, ServeError> {
        if !self.follower.is_active() {
            return serve_locally().await;
        }
        let serve_locally = || async { Ok(serve_locally().await?) };
        Ok(Box::pin(self.follower.call_leases(method, request, serve_locally)).await?)
    }
}

struct FollowingMember(Weak<Member>);

impl FollowingMember {
    fn member(&self) -> Arc<Member> {
        self.0.upgrade().expect("the follower is a part of the member")
    }
}

#[tonic::async_trait]
#[outline::bodies]
impl LocalMember for FollowingMember {
    fn leader_term(&self) -> Option<u64> {
        let leadership = self.member().leadership();
        leadership.is_leader.then_some(leadership.term)
    }

    fn has_leader(&self) -> bool {
        self.member().leadership().leader.is_some()
    }

    fn batches(&self) -> channel::Receiver<()> {
        self.member().publishing.batches.subscribe()
    }

    fn state_changes(&self) -> channel::Receiver<u64> {
        self.member().auth_changes()
    }

    async fn read_index(&self) -> follow::Result {
        Ok(self.member().read_index().await.map_err(ServeError::from)?)
    }

    async fn propose(&self, request: Request) -> follow::Result {
        let member = self.member();
        member.enable_controls(None).await?;
        if let Request::Mirror(mirror) = &request
            && let Some(part) = &mirror.part
        {
            let bytes = part.encoded_len() as u64;
            let fits = match part {
                mirror::Part::Stage(_) => self.has_space_for(0, bytes),
                mirror::Part::Events(_) => member.has_space_for_events(&request, bytes).await,
                _ => true,
            };
            if !fits {
                let reason = "the copy exceeds --quota-backend-bytes, or the free disk space";
                return Err(FollowError::Rejected(reason.to_owned()));
            }
        }
        Ok(member.propose_fenced(request, 0).await.map(drop)?)
    }

    fn has_space_for(&self, state_bytes: u64, staged_bytes: u64) -> bool {
        let member = self.member();
        let fits_on_disk = staged_bytes <= member.consensus.cluster_budget().growth_bytes;
        fits_on_disk && state_bytes < member.config.quota_backend_bytes
    }

    async fn hash(&self, revision: Revision) -> follow::Result<HashKv> {
        Ok(self.member().read_blocking(move |reader| reader.hash_kv(revision)).await?)
    }
}
