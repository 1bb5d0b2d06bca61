//! etcd's Maintenance service.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft::TransferError;
use raft_proto::log::command;
use services::etcdserverpb::maintenance_server::Maintenance;
use store::auth::Call;
use store::{MemberId, Revision};
use tonic::{Request, Response, Status};

use super::kv::mismatched_response;
use super::snapshot;
use super::status::status;
use crate::api::connection_info::ConnectionInfo;
use crate::member::Member;
use crate::member::audit::actions;
use crate::member::auth::Caller;
use crate::member::error::ServeError;
use crate::version::{ETCD_VERSION, STORAGE_VERSION};

/// The Maintenance service of one member.
pub(crate) struct MaintenanceService(pub(crate) Arc<Member>);

type Snapshots = Pin<Box<dyn Stream<Item = Result<pb::SnapshotResponse, Status>> + Send>>;

impl MaintenanceService {
    /// Authorizes an operation on this member, and records in the audit log whether it may begin.
    async fn authorize_audited(&self, caller: Caller) -> Result<(), ServeError> {
        let entry = self.0.audit.begin(&caller, || actions::on_member(self.0.ids().member_id));
        entry.end(self.0.authorize(&caller, Call::Administration).await.map(drop))
    }
}

#[tonic::async_trait]
#[outline::bodies]
impl Maintenance for MaintenanceService {
    async fn alarm(
        &self,
        request: Request<pb::AlarmRequest>,
    ) -> Result<Response<pb::AlarmResponse>, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        let outcome = self.0.propose(&caller, command::Request::Alarm(request)).await?;
        let store::Response::Alarm(mut response) = outcome.response else {
            return Err(mismatched_response());
        };
        self.0.fill_header(&mut response.header);
        Ok(Response::new(response))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        self.0.authorize(&Caller::from_request(&request), Call::Status).await?;
        Ok(Response::new(member_status(&self.0)))
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        self.authorize_audited(Caller::from_request(&request)).await?;
        tracing::info!("starting defragment");
        // Rows that a compaction has not removed yet would be written again.
        self.0.wait_physically_compacted(self.0.reader().compacted_revision()).await?;
        let stops_grpc = self.0.config().gates.stops_grpc_on_defrag();
        let not_serving = stops_grpc.then(|| NotServingGuard::begin(&self.0));
        // The work continues if the client goes away, so the work owns the guard.
        let reclaiming = self.0.read_blocking(move |reader| {
            let _not_serving = not_serving;
            reader.reclaim()
        });
        reclaiming.await.map_err(ServeError::from)?;
        tracing::info!("finished defragment");
        // Compat: etcd's response has no header.
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn hash(
        &self,
        request: Request<pb::HashRequest>,
    ) -> Result<Response<pb::HashResponse>, Status> {
        self.0.authorize(&Caller::from_request(&request), Call::Administration).await?;
        let revision = self.0.reader().revision();
        let hash = self.0.read_blocking(|reader| reader.hash()).await.map_err(ServeError::from)?;
        Ok(Response::new(pb::HashResponse { header: Some(self.0.header_at(revision)), hash }))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        self.0.authorize(&Caller::from_request(&request), Call::Administration).await?;
        let revision = Revision(request.into_inner().revision);
        let current = self.0.reader().revision();
        let response = self.0.read_blocking(move |reader| reader.hash_kv(revision)).await;
        let response = response.map_err(ServeError::from)?;
        Ok(Response::new(pb::HashKvResponse {
            header: Some(self.0.header_at(current)),
            hash: response.hash,
            compact_revision: response.compact_revision.0,
            hash_revision: response.hash_revision.0,
        }))
    }

    type SnapshotStream = Snapshots;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Snapshots>, Status> {
        self.authorize_audited(Caller::from_request(&request)).await?;
        let info = request.extensions().get::<ConnectionInfo>();
        let in_flight = info.map(|info| info.large_responses.begin());
        let pieces = snapshot::stream(&self.0).await?.map(move |piece| {
            let _keep_alive = &in_flight;
            piece
        });
        Ok(Response::new(Box::pin(pieces)))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        self.authorize_audited(Caller::from_request(&request)).await?;
        let target = MemberId(request.into_inner().target_id);
        if !self.0.leadership().is_leader {
            return Err(status(EtcdError::NotLeader));
        }
        let consensus = self.0.consensus();
        let known = consensus.members().into_iter().any(|m| m.id == target && !m.is_learner);
        if !known {
            return Err(status(EtcdError::BadLeaderTransferee));
        }
        // Compat: a transfer to the current leader does nothing.
        if target.0 != self.0.ids().member_id {
            self.0.leases().hand_over(&self.0).await;
            consensus.transfer_leader(Some(target)).await.map_err(transfer_error_status)?;
        }
        // Compat: etcd's response has no header.
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        self.authorize_audited(Caller::from_request(&request)).await?;
        super::downgrade::downgrade(&self.0, request.get_ref()).await.map(Response::new)
    }
}

/// While this guard exists, the gRPC health service reports NOT_SERVING, so that clients with
/// health checking switch to another member. Calls are still served.
struct NotServingGuard(Arc<Member>);

impl NotServingGuard {
    fn begin(member: &Arc<Member>) -> Self {
        let (status, reason) = ("NOT_SERVING", "defrag is active");
        tracing::warn!(service = "", status, reason, "grpc service status changed");
        member.count_defragmentation(true);
        Self(Arc::clone(member))
    }
}

impl Drop for NotServingGuard {
    fn drop(&mut self) {
        self.0.count_defragmentation(false);
        tracing::info!(service = "", status = "SERVING", "grpc service status changed");
    }
}

/// Converts a failed leadership transfer to a status. Compat: etcd's timeout error for this is not
/// in its error table, so it has the code UNKNOWN.
fn transfer_error_status(error: TransferError) -> Status {
    match error {
        TransferError::TimedOut => {
            Status::unknown("etcdserver: request timed out, leader transfer took too long")
        }
        other => ServeError::from(other).into(),
    }
}

pub(super) fn member_status(member: &Member) -> pb::StatusResponse {
    let leadership = member.leadership();
    let raft = member.consensus().metrics();
    let sizes = member.reader().sizes();
    let mut errors = Vec::new();
    if leadership.leader.is_none() {
        errors.push(EtcdError::NoLeader.message().to_owned());
    }
    errors.extend(member.reader().alarms().iter().map(alarm_text));
    let failed = member.failed_repair();
    errors.extend(failed.map(|it| format!("memberID:{} alarm:REPAIR_FAILED", it.new_id)));
    errors.extend(
        (!member.reader().follow_state().alarm.is_empty())
            .then(|| "alarm:SOURCE_DIVERGED".to_owned()),
    );
    errors.extend(member.storage_fault().map(|fault| format!("storage: {fault}")));
    pb::StatusResponse {
        header: Some(member.header()),
        version: ETCD_VERSION.to_owned(),
        // Compat: etcdctl divides by the database size, so it must never be 0.
        db_size: i64::try_from(sizes.total_bytes.max(1)).unwrap_or(i64::MAX),
        db_size_in_use: i64::try_from(sizes.in_use_bytes).unwrap_or(i64::MAX),
        leader: leadership.leader.map_or(0, |leader| leader.0),
        raft_index: raft.committed_index,
        raft_applied_index: raft.applied_index,
        raft_term: leadership.term,
        errors,
        is_learner: member.is_learner(),
        storage_version: STORAGE_VERSION.to_owned(),
        db_size_quota: i64::try_from(member.config().quota_backend_bytes).unwrap_or(i64::MAX),
        downgrade_info: Some(downgrade_info(member)),
    }
}

fn downgrade_info(member: &Member) -> pb::DowngradeInfo {
    match member.reader().downgrade_target() {
        Some(target_version) => pb::DowngradeInfo { enabled: true, target_version },
        None => pb::DowngradeInfo::default(),
    }
}

/// Formats an alarm. Compat: this is how Go prints the protobuf message, omitting zero fields.
fn alarm_text(alarm: &pb::AlarmMember) -> String {
    let kind = pb::AlarmType::try_from(alarm.alarm).map_or("", |kind| kind.as_str_name());
    let mut parts = Vec::new();
    if alarm.member_id != 0 {
        parts.push(format!("memberID:{}", alarm.member_id));
    }
    if alarm.alarm != 0 {
        parts.push(format!("alarm:{kind}"));
    }
    parts.join(" ")
}
