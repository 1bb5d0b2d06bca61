//! One power cut: it starts an activity, cuts the power during or after it, and restarts members.
//!
//! Invariant: a power cut counts as having interrupted the activity only if evidence collected
//! after the members have stopped shows that it did.
//!
//! Must not know: how a history is checked.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::activity::{Activity, Preparation, RunningActivity};
use super::evidence;
use crate::drills::cluster::DrillCluster;
use crate::faults;
use crate::pause::pause;
use crate::rounds::RECOVERY_DEADLINE;
use crate::rounds::load::RoundLoad;

/// The interval between checks for the start of an activity.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The members that lose power. During a snapshot transfer, the leader sends and the follower
/// receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Victim {
    Leader,
    Follower,
    All,
}

/// Whether a power cut happened before, during or after the targeted activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    Early,
    Hit,
    Late,
}

/// The error context for a member that exits or does not serve after a power cut.
#[derive(Debug)]
pub(super) struct NotRecovered;

/// The plan for one power cut.
#[derive(Debug, Clone, Copy)]
pub(super) struct PowerCut {
    pub(super) activity: Activity,
    pub(super) victim: Victim,
    /// The time from the start of the activity to the cut; `None` cuts right after its end.
    pub(super) delay: Option<Duration>,
}

impl PowerCut {
    /// Cuts the power, prints the evidence, and returns the findings once all members serve again.
    pub(super) async fn carry_out(
        self,
        cluster: &mut DrillCluster,
        preparation: Preparation,
        load: &RoundLoad,
    ) -> Result<(Aim, Vec<String>)> {
        let leader = cluster.leader().await?;
        let follower = (leader + 1) % cluster.size();
        let (victims, observed) = match self.victim {
            Victim::Leader => (leader..leader + 1, leader),
            Victim::Follower => (follower..follower + 1, follower),
            Victim::All => (0..cluster.size(), leader),
        };
        let observed = if self.activity.needs_follower() { follower } else { observed };
        let mut running = self.activity.start(cluster, (leader, observed), preparation).await?;
        let acknowledged_before = load.acknowledged();
        self.wait_for_moment(cluster, observed, &mut running).await?;

        let has_ended = running.has_ended().await?;
        faults::cut_power(&mut cluster.members_mut()[victims.clone()])?;
        let files = evidence::in_files(self.activity, cluster.kind(), cluster.member(observed));
        let files = files.filter(|_| !has_ended);
        let writes = load.acknowledged() - acknowledged_before;
        let mut members = cluster.members_mut();
        if matches!((self.activity, self.victim), (Activity::Join, Victim::All)) {
            // Restart the existing members first. As in etcd, a new member exits if it cannot fetch
            // the member list from another member.
            let joining = members.remove(observed);
            faults::restore_power(&mut members)?;
            members[0].ready().await.context(NotRecovered)?;
            faults::restore_power(&mut [joining])?;
        } else {
            faults::restore_power(&mut members[victims])?;
        }
        cluster.read_ids().await.context(NotRecovered)?;

        let mut findings = Vec::new();
        let (aim, evidence) = running.conclude(cluster, files, writes, &mut findings).await?;
        match (self.delay, aim) {
            (None, _) => {}
            (Some(_), Aim::Hit) => println!("the cut fell into {}: {evidence}", self.activity),
            (Some(_), _) => println!("the cut missed {}: {evidence}", self.activity),
        }
        Ok((aim, findings))
    }

    async fn wait_for_moment(
        self,
        cluster: &DrillCluster,
        observed: usize,
        running: &mut RunningActivity,
    ) -> Result<()> {
        let deadline = Instant::now() + 2 * RECOVERY_DEADLINE;
        while !running.has_ended().await? {
            if let Some(delay) = self.delay
                && running.has_begun(cluster, observed).await
            {
                // Even the shortest pause would miss an activity as brief as one sync.
                if delay >= POLL_INTERVAL {
                    pause(delay).await;
                }
                break;
            }
            ensure!(Instant::now() < deadline, "{} did not end", self.activity);
            pause(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl fmt::Display for PowerCut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { activity, victim, delay } = self;
        match delay.map(|delay| delay.as_millis()) {
            Some(ms) => write!(formatter, "power cut of {victim}, {ms} ms into {activity}"),
            None => write!(formatter, "power cut of {victim} right after {activity}"),
        }
    }
}

impl fmt::Display for Victim {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Leader => "the leader",
            Self::Follower => "a follower",
            Self::All => "all members",
        })
    }
}

impl fmt::Display for NotRecovered {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a member did not recover from the power cut")
    }
}
