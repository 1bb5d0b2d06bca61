//! The background tasks. Those of the leader start again after each switch and in each term.

use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::admin::follow_state::Phase;
use proto::admin::{FollowReport, FollowState};
use proto::status::EtcdError;
use raft_proto::log::mirror::Part;
use store::LeaseId;
use tokio::time::{Instant, sleep, timeout};

use crate::error::{FollowError, Result, reject};
use crate::follower::{Follower, is_same_period};
use crate::leases::LeaseRenewer;
use crate::link::StoreLink;
use crate::observed::LagMeter;
use crate::replay::FENCE_TIMEOUTS;
use crate::switch::SWITCH_TIMEOUTS;

const LEADER_POLL: Duration = Duration::from_millis(50);
/// The election timeouts for which a member without a leader keeps renewing the source's leases.
const LEADERLESS_TIMEOUTS: u32 = 30;
const SOURCE_IS_FULL: &str =
    "the source has a NOSPACE alarm; compact, defragment and disarm it at its own endpoints";

impl Follower {
    /// Runs this member's tasks until the move is finished.
    pub async fn run(&self) {
        self.until_state(|_| self.phase() != Phase::None).await;
        let tasks =
            async { tokio::join!(self.lead(), self.measure_lag(), self.renew_source_leases()) };
        tokio::select! {
        biased;
        () = self.until_state(|state| state.phase() == Phase::Finished) => {}
        _ = tasks => {}
        }
        *self.meter.lock() = LagMeter::default();
        self.backlog.keep_from(i64::MAX);
    }

    async fn lead(&self) {
        loop {
            sleep(LEADER_POLL).await;
            let Some(term) = self.member.leader_term() else { continue };
            let deposed = async {
                while self.member.leader_term() == Some(term) {
                    sleep(LEADER_POLL).await;
                }
            };
            tokio::select! {
            biased;
            () = deposed => {}
            result = self.lead_term() => if let Err(error) = result {
            self.record_problem("start", error.to_string());
            },
            }
        }
    }

    async fn lead_term(&self) -> Result {
        self.replay_in_doubt.store(true, Ordering::Relaxed);
        *self.source_alarms.lock() = None;
        let state = self.current_state().await?;
        if state.phase() == Phase::None {
            self.check_empty()?;
            self.advance(&state, |next| next.set_phase(Phase::Seeding)).await?;
        }
        self.undo_switch(&state).await?;
        loop {
            let period = self.state();
            self.problems.lock().clear();
            self.replayed_revision.store(0, Ordering::Relaxed);
            let ended =
                self.until_state(|now| !is_same_period(&period, now) || now.alarm != period.alarm);
            tokio::select! {
            biased;
            () = ended => {}
            () = self.keep_equal(&period) => {}
            result = self.undo_abandoned_switches() => result?,
            }
        }
    }

    async fn undo_switch(&self, state: &FollowState) -> Result {
        let slowed = (state.write_interval_us > 0).then_some(state.phase());
        if let Some(before) = state.phase().before_switch().or(slowed) {
            tracing::warn!("undoing an unfinished switch");
            self.advance(state, |next| next.set_phase(before)).await?;
        }
        Ok(())
    }

    async fn undo_abandoned_switches(&self) -> Result {
        loop {
            let state = self.state();
            let changed = self.until_state(|now| now.sequence != state.sequence);
            if timeout((SWITCH_TIMEOUTS + 1) * self.settings.election_timeout, changed)
                .await
                .is_err()
            {
                self.undo_switch(&state).await?;
            }
        }
    }

    async fn keep_equal(&self, period: &FollowState) {
        let tick = self.settings.election_timeout;
        if !period.alarm.is_empty() {
            // The alarm may have undone a switch.
            let lift = || async {
                self.settle_source(&self.current_link().await?.0, period).await.map(drop)
            };
            return self.repeat("fence", period, tick, lift).await;
        }
        let copy = self.repeat("copy", period, tick / 4, || async {
            match period.phase().copies_source() {
                true => self.copy_revisions(period).await,
                false => self.replay_revisions(period).await,
            }
        });
        let leases = self.repeat("leases", period, tick, || async {
            let (state, link, revision) = self.steady_link().await?;
            self.settle_source(&link, &state).await?;
            self.copy_compaction(&link, revision).await?;
            if state.phase().copies_source() {
                self.copy_leases(&link, &state, false).await?;
            }
            let is_full = self.source_alarms.lock().is_some_and(|alarms| alarms.is_full);
            if is_full { reject(SOURCE_IS_FULL) } else { Ok(()) }
        });
        let users = self.repeat("users", period, 2 * tick, || async {
            let (state, link, _) = self.steady_link().await?;
            self.copy_users(&link, &state, false).await.map(drop)
        });
        let hashes = self.repeat("hashes", period, self.settings.compare_interval, || async {
            // This scan must not delay the writes that a switch or an election has held.
            sleep(tick).await;
            let (state, link, _) = self.steady_link().await?;
            self.compare_hashes(&link, state.phase().copies_source()).await?;
            self.copy_users(&link, &state, true).await.map(drop)
        });
        tokio::join!(copy, leases, users, hashes, self.publish_reports());
    }

    /// Waits until the cluster neither seeds nor switches.
    async fn steady_link(&self) -> Result<(FollowState, StoreLink, i64)> {
        let is_steady = |it: &FollowState| {
            matches!(it.phase(), Phase::Following | Phase::Primary) && !it.keeps_fence
        };
        loop {
            let state = self.state();
            if is_steady(&state) {
                return self.current_link().await.map(|(link, revision)| (state, link, revision));
            }
            self.until_state(is_steady).await;
        }
    }

    async fn repeat<F: Future<Output = Result>>(
        &self,
        name: &'static str,
        period: &FollowState,
        interval: Duration,
        task: impl Fn() -> F,
    ) {
        let mut failures = 0;
        loop {
            let began = Instant::now();
            let result = match task().await {
                Err(FollowError::Diverged(alarm)) => self.raise_alarm(period, alarm).await,
                result => result,
            };
            let Err(error) = result else {
                self.problems.lock().remove(name);
                failures = 0;
                sleep(interval).await;
                continue;
            };
            if !error.is(EtcdError::FollowStateChanged) {
                self.record_problem(name, error.to_string());
            }
            // Snapshots and hashes burden the source, so their repetitions slow down.
            let is_costly = name == "hashes"
                || name == "users"
                || self.phase() == Phase::Seeding
                || matches!(error, FollowError::UnusableSnapshot(_));
            failures = if is_costly { (failures + 1).min(10) } else { 0 };
            let rest = (began.elapsed() * failures).min(Duration::from_secs(60));
            sleep(self.settings.election_timeout / 4 + rest).await;
        }
    }

    pub(crate) fn record_problem(&self, task: &'static str, problem: String) {
        if self.problems.lock().insert(task, problem.clone()).as_ref() != Some(&problem) {
            tracing::warn!(task, problem, "cannot keep this cluster and its source equal");
        }
    }

    pub(crate) async fn raise_alarm(&self, period: &FollowState, alarm: String) -> Result {
        let state = self.current_state().await?;
        if is_same_period(period, &state) && state.alarm.is_empty() {
            tracing::error!(
                alarm,
                "this cluster and its source have diverged; nothing is copied any more"
            );
            self.advance(&state, |next| {
                next.set_phase(state.phase().before_switch().unwrap_or(state.phase()));
                next.alarm = alarm;
                next.report.get_or_insert_default().problem.clear();
            })
            .await?;
        }
        Ok(())
    }

    /// Gives every member the leader's results, and the settings with which it reaches the source.
    async fn publish_reports(&self) {
        loop {
            sleep(self.settings.election_timeout).await;
            let state = self.state();
            let known = state.report.clone().unwrap_or_default();
            let compared_revision = self.compared_revision.load(Ordering::Relaxed);
            let mut report = FollowReport {
                problem: self.problems.lock().values().next().cloned().unwrap_or_default(),
                compared_revision: compared_revision.max(known.compared_revision),
                ..known.clone()
            };
            let alarms = self.source_alarms.lock().filter(|_| self.is_upgraded());
            if let Some(alarms) = alarms {
                (report.source_is_fenced, report.source_is_full) =
                    (alarms.is_fenced, alarms.is_full);
                report.source = self.source().ok();
            }
            if report != known {
                // The next round tries again.
                drop(self.mirror(&state, Part::Report(report)).await);
            }
        }
    }

    /// Keeps leases from expiring in the source while it is a copy. Every member does this, because
    /// an election can outlast a lease.
    async fn renew_source_leases(&self) {
        let is_needed = |it: &FollowState| {
            it.alarm.is_empty()
                && matches!(it.phase(), Phase::Switching | Phase::Primary | Phase::Returning)
        };
        let (mut renewer, mut led_at) = (LeaseRenewer::default(), Instant::now());
        loop {
            self.until_state(is_needed).await;
            if self.member.has_leader() {
                led_at = Instant::now();
            }
            let renewal = async {
                let mut link = self.link().await?;
                link.successor_id = self.settings.cluster_id;
                // A member that is cut off may have missed a switch back, so it takes on no new
                // lease.
                let mut ids = link.leases().await?;
                ids.retain(|id| {
                    led_at.elapsed() < FENCE_TIMEOUTS * self.settings.election_timeout
                        || self.reader.lease(LeaseId(*id)).is_some()
                });
                renewer.renew_among(&link, ids).await
            };
            if led_at.elapsed() < LEADERLESS_TIMEOUTS * self.settings.election_timeout
                && let Err(error) = renewal.await
            {
                tracing::debug!(%error, "failed to renew the leases of the source");
            }
            sleep(LeaseRenewer::INTERVAL).await;
        }
    }
}
