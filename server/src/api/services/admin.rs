//! Engram's own service for operators: the members' health, load, limits and repairs.
//!
//! Invariant: every call needs the root role, and no client limit applies to it.

use std::sync::Arc;

use proto::admin::limit_change_request::Change;
use proto::admin::repair::State;
use proto::admin::{self as pb, Client, MemberOverview};
use proto::status::EtcdError;
use raft_proto::log::command;
use raft_proto::peer::Inquiry;
use services::admin::admin_server::Admin;
use store::auth::Call;
use store::limits::CONTROLS_VERSION;
use tonic::{Request, Response, Status};

use super::maintenance::member_status;
use crate::member::audit::actions;
use crate::member::auth::Caller;
use crate::member::error::ServeError;
use crate::member::limiter::parse_range;
use crate::member::reports::{Examine, MissingReport};
use crate::member::{Member, membership};

/// The maximum length of a user name or a prefix in a limit.
const NAME_BYTES_MAX: usize = 1024;

type RpcResult<T> = Result<Response<T>, Status>;

pub(crate) struct AdminService {
    member: Arc<Member>,
    /// Lets one scan for sizes or versions run at a time.
    scanning: Arc<tokio::sync::Mutex<()>>,
}

/// Lets the member report its status and metrics to the other members, and examine theirs.
pub fn enable_overview(member: &Member, examine: Examine) {
    member.reporting.examine.get_or_init(|| examine);
    member.reporting.describe.get_or_init(|| describe);
}

fn describe(member: &Member) -> MemberOverview {
    let metrics = crate::api::metrics::render_without_calls(member);
    MemberOverview { status: Some(member_status(member)), metrics, ..MemberOverview::default() }
}

impl AdminService {
    pub(crate) fn new(member: Arc<Member>) -> Self {
        Self { member, scanning: Arc::default() }
    }

    async fn authorize<T>(&self, request: Request<T>) -> Result<(Caller, T), Status> {
        let caller = Caller::from_request(&request);
        self.member.authorize(&caller, Call::Administration).await?;
        Ok((caller, request.into_inner()))
    }

    async fn prepare_change(
        &self,
        caller: &Caller,
        request: &mut pb::LimitChangeRequest,
    ) -> Result<(), Status> {
        self.member.authorize(caller, Call::Administration).await?;
        self.check_change(request.change.as_mut()).map_err(Status::invalid_argument)?;
        if matches!(request.change, Some(Change::SetLimit(_) | Change::SetQuota(_))) {
            return Ok(self.member.enable_controls(None).await?);
        }
        self.member.read_index().await.map_err(ServeError::from)?;
        match self.member.reader().state_machine_version() {
            ..CONTROLS_VERSION => Err(ServeError::from(EtcdError::LimitNotFound).into()),
            _ => Ok(()),
        }
    }

    /// Validates a change, and writes its address in the canonical form.
    fn check_change(&self, change: Option<&mut Change>) -> Result<(), &'static str> {
        match change
            .ok_or("one of set_limit, remove_limit, set_quota and remove_quota is required")?
        {
            Change::SetLimit(limit) => {
                let client = limit.client.get_or_insert_default();
                check_client(client)?;
                if self.member.is_administrator(&client.user) {
                    return Err("a user with the root role cannot be limited or blocked");
                }
                if client.user == "(anonymous)" {
                    return Err("a client without a user can be limited only by its address");
                }
                let has_rate = limit.calls_per_second > 0 || limit.bytes_per_second > 0;
                if has_rate == limit.blocked {
                    return Err("a limit must either have a rate above 0, or block the client");
                }
                Ok(())
            }
            Change::RemoveLimit(client) => check_client(client),
            Change::SetQuota(quota) if !(1..=NAME_BYTES_MAX).contains(&quota.prefix.len()) => {
                Err("a prefix must have 1 to 1024 bytes")
            }
            Change::SetQuota(quota) if quota.max_bytes == 0 => Err("a quota must be above 0 bytes"),
            Change::SetQuota(_) | Change::RemoveQuota(_) => Ok(()),
        }
    }
}

fn check_client(client: &mut Client) -> Result<(), &'static str> {
    if client.user.is_empty() == client.address.is_empty() || client.user.len() > NAME_BYTES_MAX {
        return Err("a client is either an address, or a user name of at most 1024 bytes");
    }
    if client.user.is_empty() {
        let range = parse_range(&client.address).ok_or(
            "the address must be an IP address without a port, or a range such as 192.0.2.0/24",
        )?;
        let is_single = range.prefix_len() == range.max_prefix_len();
        client.address = if is_single { range.addr().to_string() } else { range.to_string() };
    }
    Ok(())
}

#[tonic::async_trait]
#[outline::bodies]
impl Admin for AdminService {
    async fn overview(
        &self,
        request: Request<pb::OverviewRequest>,
    ) -> RpcResult<pb::OverviewResponse> {
        self.authorize(request).await?;
        let mut reports =
            self.member.collect_reports(Inquiry { overview: true, ..Inquiry::default() }).await;
        let silent = reports.iter().filter(|(_, it)| matches!(it, Err(MissingReport::NotOffered)));
        let silent = Vec::from_iter(silent.map(|(id, _)| *id));
        let members = membership::list(&self.member).into_iter().filter_map(|listed| {
            let overview = match reports.remove(&listed.id)? {
                Ok(it) => MemberOverview { health: it.health, ..it.overview.unwrap_or_default() },
                Err(error) => {
                    MemberOverview { error: error.to_string(), ..MemberOverview::default() }
                }
            };
            Some(MemberOverview { member: Some(listed), ..overview })
        });
        let members = Vec::from_iter(members);
        let findings = self
            .member
            .reporting
            .examine
            .get()
            .map_or_else(Vec::new, |examine| examine(&members, &silent));
        Ok(Response::new(pb::OverviewResponse {
            members,
            repair: self.member.reader().repair(),
            findings,
        }))
    }

    async fn history(
        &self,
        request: Request<pb::HistoryRequest>,
    ) -> RpcResult<pb::HistoryResponse> {
        self.authorize(request).await?;
        Ok(Response::new(pb::HistoryResponse {
            samples: self.member.history.samples(&self.member),
        }))
    }

    async fn load(&self, request: Request<pb::LoadRequest>) -> RpcResult<pb::LoadResponse> {
        self.authorize(request).await?;
        let reports =
            self.member.collect_reports(Inquiry { load: true, ..Inquiry::default() }).await;
        let mut missing = membership::list(&self.member);
        missing.retain(|it| !it.name.is_empty() && reports.get(&it.id).is_some_and(Result::is_err));
        let missing_members = missing.into_iter().map(|member| member.name).collect();
        let load = usage::merge(reports.into_values().filter_map(|report| report.ok()?.load));
        Ok(Response::new(pb::LoadResponse { missing_members, ..load }))
    }

    async fn sizes(&self, request: Request<pb::SizesRequest>) -> RpcResult<pb::SizesResponse> {
        let (_, request) = self.authorize(request).await?;
        let turn = Arc::clone(&self.scanning).lock_owned().await;
        let scan = self.member.read_blocking(move |reader| {
            let _turn = turn;
            reader.prefix_sizes(&request.prefix)
        });
        Ok(Response::new(pb::SizesResponse { prefixes: scan.await.map_err(ServeError::from)? }))
    }

    async fn versions(
        &self,
        request: Request<pb::VersionsRequest>,
    ) -> RpcResult<pb::VersionsResponse> {
        let (_, request) = self.authorize(request).await?;
        let (member, turn) =
            (Arc::clone(&self.member), Arc::clone(&self.scanning).lock_owned().await);
        let scan = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            member.read_versions(&request)
        });
        let versions = scan.await.map_err(|error| Status::internal(error.to_string()))?;
        versions.map(Response::new).map_err(|error| Status::failed_precondition(error.to_string()))
    }

    async fn limit_list(
        &self,
        request: Request<pb::LimitListRequest>,
    ) -> RpcResult<pb::LimitListResponse> {
        self.authorize(request).await?;
        let member = &self.member;
        // Without a quorum, the list shows the limits that this member enforces.
        drop(tokio::time::timeout(member.config().election_timeout, member.read_index()).await);
        let mut limits = member.limiter.statuses(member.reader());
        let mut reports =
            member.collect_reports(Inquiry { limits: true, ..Inquiry::default() }).await;
        reports.remove(&member.ids().member_id);
        for other in reports.into_values().flatten().flat_map(|report| report.limits) {
            if let Some(sum) = limits.iter_mut().find(|sum| sum.limit == other.limit) {
                sum.exceeded += other.exceeded;
                sum.rejected += other.rejected;
            }
        }
        Ok(Response::new(pb::LimitListResponse {
            limits,
            quotas: member.reader().quotas().to_vec(),
        }))
    }

    async fn limit_change(
        &self,
        request: Request<pb::LimitChangeRequest>,
    ) -> RpcResult<pb::LimitChangeResponse> {
        let (caller, mut request) = (Caller::from_request(&request), request.into_inner());
        let action = || actions::command(&command::Request::LimitChange(request.clone()));
        let mut entry = self.member.audit.begin(&caller, action);
        let prepared = self.prepare_change(&caller, &mut request).await;
        prepared.inspect_err(|rejection| entry.set("result", rejection.message()))?;
        entry.discard();
        self.member.propose(&caller, command::Request::LimitChange(request)).await?;
        Ok(Response::new(pb::LimitChangeResponse {}))
    }

    async fn follow(&self, request: Request<pb::FollowRequest>) -> RpcResult<pb::FollowResponse> {
        let (member, caller) = (Arc::clone(&self.member), Caller::from_request(&request));
        let request = request.into_inner();
        // A switch must go on if its client disconnects.
        let command = raft::tasks::spawn(async move {
            let entry = member.audit.begin(&caller, || actions::follow(request));
            let run = async {
                if request != pb::FollowRequest::default() || !member.follower.awaits_users() {
                    member.authorize(&caller, Call::Administration).await?;
                }
                let now_us = member.clock().unix_time().as_millis() as i64 * 1000;
                let result = Box::pin(member.follower.command(request, now_us)).await;
                result.map_err(|error| ServeError::Precondition(error.to_string()))
            };
            entry.end(run.await)
        });
        Ok(Response::new(command.await.unwrap_or(Err(EtcdError::Stopped.into()))?))
    }

    async fn replay(&self, request: Request<pb::ReplayRequest>) -> RpcResult<pb::ReplayResponse> {
        let (caller, request) = self.authorize(request).await?;
        self.member.enable_controls(None).await?;
        self.member.propose(&caller, command::Request::Replay(request)).await?;
        Ok(Response::new(pb::ReplayResponse {}))
    }

    async fn repair_reset(
        &self,
        request: Request<pb::RepairResetRequest>,
    ) -> RpcResult<pb::RepairResetResponse> {
        let (caller, _) = self.authorize(request).await?;
        self.member.read_index().await.map_err(ServeError::from)?;
        let Some(failed) = self.member.failed_repair() else {
            return Ok(Response::new(pb::RepairResetResponse { was_failed: false }));
        };
        let reset =
            pb::Repair { sequence: failed.sequence + 1, state: State::Canceled.into(), ..failed };
        self.member.propose(&caller, command::Request::Repair(reset)).await?;
        Ok(Response::new(pb::RepairResetResponse { was_failed: true }))
    }
}
