//! The faults of the crash rounds, and how each is injected and healed.
//!
//! Must not know: which checks run afterwards.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use proto::etcdserverpb::StatusRequest;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::client::RoundLoad;
use super::{RECOVERY_DEADLINE, wait_for_acknowledged};
use crate::process::{self, Member, POLL};

/// The fault that is injected into the cluster in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Kills the leader with SIGKILL, and restarts it once the other members accept writes.
    KillLeader,
    /// Freezes the leader with SIGSTOP, and resumes it once the other members accept writes.
    FreezeLeader,
    /// Kills all three members at once with SIGKILL, and restarts them.
    KillAll,
    /// Kills a follower with SIGKILL, and restarts it after more writes.
    KillFollower,
    /// Stops the leader with SIGTERM, so that it transfers the leadership, and restarts it.
    StopLeader,
}

impl Fault {
    /// Returns the fault for a round. The first five rounds use each fault once, and later rounds
    /// choose randomly.
    #[must_use]
    pub fn draw(seed: u64, round: u64) -> Self {
        const ALL: [Fault; 5] = [
            Fault::KillLeader,
            Fault::FreezeLeader,
            Fault::KillAll,
            Fault::KillFollower,
            Fault::StopLeader,
        ];
        let mut random = ChaCha8Rng::seed_from_u64(seed ^ round.wrapping_mul(0x9E37_79B9));
        let index = usize::try_from(round).unwrap_or(usize::MAX);
        ALL.get(index).copied().unwrap_or_else(|| ALL[random.random_range(0..ALL.len())])
    }

    /// Injects the fault, waits until writes are acknowledged despite it where that is possible,
    /// and heals it. Returns how long no write was acknowledged.
    pub(super) async fn inject(self, members: &mut [Member], load: &RoundLoad) -> Result<Duration> {
        let leader = leader(members).await?;
        let follower = (leader + 1) % members.len();
        let gap = match self {
            Self::KillLeader => {
                members[leader].kill()?;
                let gap = wait_for_new_write(load).await?;
                members[leader].start()?;
                gap
            }
            Self::KillFollower => {
                members[follower].kill()?;
                let gap = wait_for_new_write(load).await?;
                wait_for_acknowledged(load, load.acknowledged() + 50, "without a follower").await?;
                members[follower].start()?;
                gap
            }
            Self::StopLeader => {
                let before = Instant::now();
                members[leader].terminate().await?;
                let gap = wait_for_new_write(load).await?.max(before.elapsed());
                members[leader].start()?;
                gap
            }
            Self::FreezeLeader => {
                members[leader].freeze()?;
                let gap = wait_for_new_write(load).await;
                members[leader].thaw()?;
                gap?
            }
            Self::KillAll => {
                for member in members.iter_mut() {
                    member.kill()?;
                }
                for member in members.iter_mut() {
                    member.start()?;
                }
                wait_for_new_write(load).await?
            }
        };
        for member in members {
            member.ready().await?;
        }
        Ok(gap)
    }
}

/// Waits for a leader and returns its index in `members`.
async fn leader(members: &[Member]) -> Result<usize> {
    let deadline = Instant::now() + RECOVERY_DEADLINE;
    loop {
        for (number, member) in members.iter().enumerate() {
            let Ok(channel) = process::dial(member.client_url()).await else { continue };
            let Ok(status) = MaintenanceClient::new(channel).status(StatusRequest {}).await else {
                continue;
            };
            let status = status.into_inner();
            let member_id = status.header.context("a status without a header")?.member_id;
            if status.leader == member_id {
                return Ok(number);
            }
        }
        if Instant::now() > deadline {
            bail!("no member is the leader");
        }
        crate::pause::pause(POLL).await;
    }
}

/// Waits until a write sent after this call is acknowledged, and returns how long that took.
pub(crate) async fn wait_for_new_write(load: &RoundLoad) -> Result<Duration> {
    let started = Instant::now();
    let epoch = load.next_epoch();
    while load.acknowledged_in(epoch) == 0 {
        if started.elapsed() > RECOVERY_DEADLINE {
            bail!("no write was acknowledged for {RECOVERY_DEADLINE:?}");
        }
        crate::pause::pause(POLL / 10).await;
    }
    Ok(started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::Fault;

    #[test]
    fn the_first_rounds_have_each_fault_once() {
        let faults: Vec<_> = (0..5).map(|round| Fault::draw(9, round)).collect();
        for fault in &faults {
            assert_eq!(faults.iter().filter(|other| *other == fault).count(), 1);
        }
        assert_eq!(Fault::draw(9, 17), Fault::draw(9, 17));
    }
}
