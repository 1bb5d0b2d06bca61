//! The operator's commands. Any member can run them.
//!
//! Invariants: everything slow happens before writes are held. A switch takes effect with one
//! command, and can be undone until then.

use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::admin::{FollowRequest, FollowResponse, FollowState};
use proto::etcdserverpb::CompactionRequest;
use proto::status::EtcdError;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{Result, reject, tolerate};
use crate::follower::{Follower, check_no_alarm};
use crate::leases::LeaseRenewer;
use crate::link::StoreLink;
use crate::seed::REVISION_JUMP;
use crate::source::EndpointState;

/// The election timeouts after which a switch is undone. Held calls time out later than that.
pub(crate) const SWITCH_TIMEOUTS: u32 = 4;
/// How long a command waits for the copy to catch up.
const APPROACH_TIMEOUT: Duration = Duration::from_secs(60);
/// The lag at which a switch begins. Each round of waiting allows this much more.
const LAG_STEP: Duration = Duration::from_millis(25);
/// How often each endpoint of the source is probed before a promotion.
const PROBES: usize = 3;

impl Follower {
    /// Carries out a command, and returns the state after it. `now_us` is the Unix time.
    pub async fn command(&self, request: FollowRequest, now_us: i64) -> Result<FollowResponse> {
        let mut response =
            FollowResponse { forwards_writes: self.settings.forwards_writes, ..Default::default() };
        if request.action() != Action::Status {
            let state = self.current_state().await?;
            match (request.action(), self.phase()) {
                (Action::Switch, Phase::Primary) | (Action::SwitchBack, Phase::Following) => {}
                (Action::Finish | Action::Promote, Phase::Finished)
                    if state.promoted_revision > 0 => {}
                (Action::Switch, Phase::Following) => {
                    response.pause_us = self.switch(&state, request.force).await?
                }
                (Action::SwitchBack, Phase::Primary) => {
                    response.pause_us = self.switch_back().await?
                }
                (Action::Finish, Phase::Primary | Phase::Finished) => {
                    response.source_error = self.finish().await?
                }
                (Action::Promote, Phase::Following) => {
                    self.promote(&state, request.force, now_us).await?
                }
                (Action::Resume, Phase::Following | Phase::Primary) => self.resume(&state).await?,
                // The next seed starts over, or continues after the last complete revision.
                (Action::Resume, Phase::Seeding) if !state.alarm.is_empty() => {
                    self.advance(&state, |next| next.alarm.clear()).await?;
                }
                (_, phase) => return reject(describe_obstacle(phase)),
            }
        }
        if self.is_active() {
            match timeout(2 * self.settings.election_timeout, self.source_revision()).await {
                Ok(Ok(revision)) => response.source_revision = revision,
                Ok(Err(error)) => response.source_error = error.to_string(),
                Err(_) => response.source_error = "the source does not respond".to_owned(),
            }
        }
        let mut state = FollowState { phase: self.phase().into(), ..self.state() };
        if state.sequence == 0 && self.is_active() {
            state.report.get_or_insert_default().problem =
                "the copy begins when all members run".to_owned();
        }
        Ok(FollowResponse { state: Some(state), revision: self.revision(), ..response })
    }

    async fn switch(&self, state: &FollowState, force: bool) -> Result<u64> {
        check_no_alarm(state)?;
        if let Some(alarm) = self.reader.alarms().first() {
            return reject(format!("this cluster has a {} alarm", alarm.alarm().as_str_name()));
        }
        let link = self.check_equal(state).await?;
        self.copy_leases(&link, state, true).await?;
        if !force {
            self.check_no_other_clients().await?;
            if self.fence_disables_auth(&link).await? {
                return reject(
                    "while etcd 3.4 or 3.5 is fenced, anyone who reaches it can change its users. \
                     Close its client port for all but this cluster, and add --force",
                );
            }
        }
        self.approach().await?;
        // A lease that ran out under the fence would end in the source alone.
        LeaseRenewer::default().renew(&link).await?;
        self.hold_writes(state, Phase::Switching, |held| async move {
            self.raise_fence(&link, &held).await?;
            let last = link.header().await?.revision;
            self.until(|| self.revision() >= last).await;
            self.copy_leases(&link, &held, false).await?;
            self.advance(&held, |next| {
                next.set_phase(Phase::Primary);
                next.keeps_fence = true;
            })
            .await
        })
        .await
    }

    async fn switch_back(&self) -> Result<u64> {
        let state = self.state_after_fence().await?;
        check_no_alarm(&state)?;
        let link = self.check_equal(&state).await?;
        self.approach().await?;
        self.hold_writes(&state, Phase::Returning, |held| async move {
            self.wait_for_replay(self.revision()).await?;
            link.header().await?;
            self.hand_leases_back(&link, &held).await?;
            self.check_replayed(&link, link.header().await?.revision).await?;
            self.advance(&held, |next| {
                next.set_phase(Phase::Following);
                next.epoch += 1;
            })
            .await
        })
        .await
    }

    /// Waits until the fence of a recent switch may be lifted.
    async fn state_after_fence(&self) -> Result<FollowState> {
        let released = self.until_state(|it| !it.keeps_fence || !it.alarm.is_empty());
        timeout(APPROACH_TIMEOUT, released).await.map_err(|_| EtcdError::Timeout)?;
        let state = self.state();
        if state.phase() == Phase::Primary {
            Ok(state)
        } else {
            reject(describe_obstacle(state.phase()))
        }
    }

    async fn check_equal(&self, state: &FollowState) -> Result<StoreLink> {
        let (link, source_revision) = self.current_link().await?;
        self.lift_old_fences(&link, state).await?;
        if let Some(alarm) = link.alarms().await?.first() {
            return reject(format!("the source has a {} alarm", alarm.alarm().as_str_name()));
        }
        self.approach().await?;
        self.compare_all_members(source_revision).await?;
        self.copy_users(&link, state, true).await.map(|()| link)
    }

    /// Waits until the copy is only a moment behind.
    async fn approach(&self) -> Result {
        let rounds = async {
            let mut allowed = LAG_STEP;
            loop {
                let began = Instant::now();
                match self.phase().copies_source() {
                    true => drop(tolerate(EtcdError::Timeout, self.catch_up().await)?),
                    false => self.wait_for_replay(self.revision()).await?,
                }
                if began.elapsed() <= allowed {
                    return Ok(());
                }
                allowed = (allowed + LAG_STEP).min(self.settings.election_timeout);
            }
        };
        timeout(APPROACH_TIMEOUT, rounds).await.unwrap_or_else(|_| {
            reject(format!(
                "the copy is still {} revisions behind; see `engram ctl follow status`",
                self.lag().revisions
            ))
        })
    }

    async fn wait_for_replay(&self, revision: i64) -> Result {
        while self.source_revision().await? < revision {
            check_no_alarm(&self.state())?;
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    /// Runs the last steps of a switch while no writes are accepted, and returns the microseconds
    /// that this took.
    async fn hold_writes<F: Future<Output = Result<FollowState>>>(
        &self,
        state: &FollowState,
        phase: Phase,
        steps: impl FnOnce(FollowState) -> F,
    ) -> Result<u64> {
        let began = Instant::now();
        let held = self
            .advance(state, |next| {
                next.set_phase(phase);
                next.report.get_or_insert_default().compared_revision =
                    self.compared_revision.load(Ordering::Relaxed);
            })
            .await?;
        let cause =
            match timeout(SWITCH_TIMEOUTS * self.settings.election_timeout, steps(held.clone()))
                .await
            {
                Ok(Ok(_)) => return Ok(began.elapsed().as_micros().try_into().unwrap_or(u64::MAX)),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "it took too long".to_owned(),
            };
        match self.advance(&held, |next| next.phase = state.phase).await {
            Ok(_) => reject(format!("the switch was undone: {cause}")),
            Err(_) => reject(format!(
                "the switch was interrupted; `engram ctl follow status` shows its result: {cause}"
            )),
        }
    }

    /// Ends the move, and fences the source for good. Returns the reason if the fence has failed.
    async fn finish(&self) -> Result<String> {
        if self.phase() != Phase::Finished {
            self.advance(&self.state_after_fence().await?, end_move).await?;
        }
        let fence = async {
            let (link, _) = self.current_link().await?;
            if self.fence_disables_auth(&link).await? {
                return reject("a fence would let anyone change the users of etcd 3.4 or 3.5");
            }
            self.raise_fence(&link, &self.state()).await
        };
        Ok(fence.await.err().map(|error| error.to_string()).unwrap_or_default())
    }

    async fn promote(&self, state: &FollowState, force: bool, now_us: i64) -> Result {
        if !force && let Some(sign) = self.find_running_source().await {
            return reject(format!(
                "{sign}, so both clusters would accept writes. Stop the source, or add --force"
            ));
        }
        self.advance(state, |next| {
            end_move(next);
            next.promoted_revision = now_us.max(self.revision().saturating_add(REVISION_JUMP));
        })
        .await
        .map(drop)
    }

    /// Returns a sign that the source may run, or `None` if every endpoint is down in every probe.
    async fn find_running_source(&self) -> Option<String> {
        let source = match self.source() {
            Ok(source) => source,
            Err(error) => return Some(format!("the source may still run ({error})")),
        };
        // An open connection can outlast a firewall's rule that rejects new ones.
        if self.source_revision().await.is_ok() {
            return Some("the source responds".to_owned());
        }
        for _ in 0..PROBES {
            sleep(self.settings.election_timeout / 2).await;
            for (endpoint, state) in source.probe_endpoints().await {
                match state {
                    EndpointState::Down => {}
                    EndpointState::Serving => {
                        return Some(format!("the source responds at {endpoint}"));
                    }
                    EndpointState::MayRun(reason) => {
                        return Some(format!("the source may still run at {endpoint} ({reason})"));
                    }
                }
            }
        }
        None
    }

    /// Clears the alarm, and accepts the cluster that now has the source's address, if their
    /// histories agree.
    async fn resume(&self, state: &FollowState) -> Result {
        let link = self.source()?.link().await?;
        let (own, header) = (self.revision(), link.header().await?);
        if state.alarm.is_empty() && header.cluster_id == state.source_cluster_id {
            return Ok(());
        }
        if state.phase() == Phase::Primary {
            self.check_replayed(&link, header.revision).await?;
            if self.users_differ(&link).await? == Some(true) {
                return reject(
                    "the source has other users or roles; restore it from a newer snapshot",
                );
            }
            let compaction =
                CompactionRequest { revision: self.reader.compacted_revision().0, physical: false };
            tolerate::<()>(EtcdError::Compacted, link.call("KV/Compact", compaction).await)?;
        } else {
            self.compare_revision(&link, own).await?;
        }
        self.advance(state, |next| {
            next.alarm.clear();
            (next.source_cluster_id, next.epoch) = (header.cluster_id, next.epoch + 1);
        })
        .await?;
        self.compare_hashes(&link).await
    }
}

fn end_move(state: &mut FollowState) {
    state.set_phase(Phase::Finished);
    state.alarm.clear();
    state.epoch += 1;
}

fn describe_obstacle(phase: Phase) -> &'static str {
    match phase {
        Phase::None => "this cluster has no source: it was not created with --follow",
        Phase::Seeding => "the copy of the source is incomplete; see `engram ctl follow status`",
        Phase::Following => "the source is still the primary; run `engram ctl follow switch` first",
        Phase::Switching | Phase::Returning => "a switch is in progress",
        Phase::Primary => {
            "this cluster is the primary already; `engram ctl follow finish` ends the move"
        }
        Phase::Finished => "the move is finished, and the source is no longer kept current",
    }
}
