//! etcd's Cluster service: listing, adding, removing, updating and promoting members.

use std::sync::Arc;

use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use raft_proto::peer::ask_leader_response::Response as LeaderResponse;
use services::etcdserverpb::cluster_server::Cluster;
use store::auth::Call;
use tonic::{Request, Response, Status};

use super::kv::mismatched_response;
use super::status::status;
use crate::member::audit::actions;
use crate::member::auth::Caller;
use crate::member::error::ServeError;
use crate::member::{Member, membership};

/// The Cluster service of one member.
pub(crate) struct ClusterService(pub(crate) Arc<Member>);

impl ClusterService {
    async fn change<T>(
        &self,
        request: Request<T>,
        wrap: fn(T) -> LeaderRequest,
    ) -> Result<LeaderResponse, Status> {
        let (caller, request) = (Caller::from_request(&request), wrap(request.into_inner()));
        let entry = self.0.audit.begin(&caller, || actions::membership(&request));
        let changed = async {
            self.0.check_can_authorize()?;
            self.0.authorize(&caller, Call::Administration).await?;
            membership::change(&self.0, request).await
        };
        entry.end(changed.await).map_err(membership_status)
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.0.header_without_revision())
    }
}

/// Converts a membership error to a status. Compat: etcd returns the "not enough started members"
/// error in its client-side form, which has the code UNKNOWN on the wire.
fn membership_status(error: ServeError) -> Status {
    match error {
        ServeError::Etcd(error @ EtcdError::MemberNotEnoughStarted) => {
            Status::unknown(error.message())
        }
        other => other.into(),
    }
}

#[tonic::async_trait]
#[outline::bodies]
impl Cluster for ClusterService {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        // Compat: etcd parses the peer URLs before it checks permissions.
        membership::parse_peer_urls(&request.get_ref().peer_urls).map_err(status)?;
        match self.change(request, LeaderRequest::MemberAdd).await? {
            LeaderResponse::MemberAdd(response) => {
                Ok(Response::new(pb::MemberAddResponse { header: self.header(), ..response }))
            }
            _ => Err(mismatched_response()),
        }
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        match self.change(request, LeaderRequest::MemberRemove).await? {
            LeaderResponse::MemberRemove(response) => {
                Ok(Response::new(pb::MemberRemoveResponse { header: self.header(), ..response }))
            }
            _ => Err(mismatched_response()),
        }
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        match self.change(request, LeaderRequest::MemberUpdate).await? {
            LeaderResponse::MemberUpdate(response) => {
                Ok(Response::new(pb::MemberUpdateResponse { header: self.header(), ..response }))
            }
            _ => Err(mismatched_response()),
        }
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        if request.linearizable {
            self.0.read_index().await.map_err(ServeError::from)?;
        }
        self.0.authorize(&caller, Call::MemberList).await?;
        let members = membership::list(&self.0);
        Ok(Response::new(pb::MemberListResponse { header: self.header(), members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        match self.change(request, LeaderRequest::MemberPromote).await? {
            LeaderResponse::MemberPromote(response) => {
                Ok(Response::new(pb::MemberPromoteResponse { header: self.header(), ..response }))
            }
            _ => Err(mismatched_response()),
        }
    }
}
