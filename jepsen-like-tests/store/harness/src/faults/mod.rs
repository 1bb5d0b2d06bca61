//! Faults of a member's machine, for any server that takes etcd's flags: power loss, a hung or slow
//! disk, flipped bits and clock jumps.
//!
//! Invariants: a fault touches only mounts, files and processes that the harness created, and never
//! the machine's own clock; when a fault has ended, all members serve.
//!
//! Must not know: how a history is checked.

mod bit_flip;
mod clock_jump;
mod replace;

use std::time::{Duration, Instant};

use anyhow::Result;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

pub(crate) use replace::replace_member;

use crate::pause::pause;
use crate::process::Member;
use crate::rounds::load::RoundLoad;
use crate::rounds::wait_for_new_write;

/// A disk hangs for at least this long, which is more than the 5 s after which servers react.
const HANG_MIN: Duration = Duration::from_secs(8);
/// How long a disk stays slow.
const SLOW_FOR: Duration = Duration::from_secs(6);
/// A slow disk stalls again and again, each time for a number of milliseconds from this range.
const STALL_MS: std::ops::Range<u64> = 50..600;
/// The smallest cluster that has a majority without one of its members.
const FAULT_TOLERANT_SIZE: usize = 3;

/// The member on whose machine a fault is injected, with its cluster and the load on it.
///
/// Each fault returns its description, in the past tense. Afterwards, a member may have another
/// process id and another member id.
pub(crate) struct FaultTarget<'a> {
    pub(crate) members: Vec<&'a mut Member>,
    /// The index of the member in `members`.
    pub(crate) at: usize,
    pub(crate) random: &'a mut ChaCha8Rng,
    pub(crate) load: &'a RoundLoad,
    /// The incorrect responses to the requests that the fault injection itself sent.
    pub(crate) findings: &'a mut Vec<String>,
}

impl FaultTarget<'_> {
    /// Kills the member, which loses the data that it has not synced.
    pub(crate) async fn lose_power(mut self) -> Result<String> {
        let (name, at) = (self.name()?, self.at);
        cut_power(&mut self.members[at..=at])?;
        self.members[at].kill()?;
        self.wait_for_majority().await?;
        restore_power(&mut self.members[at..=at])?;
        self.finish(format!("cut the power of {name}")).await
    }

    /// Cuts the power of all members at once.
    pub(crate) async fn lose_all_power(mut self) -> Result<String> {
        cut_power(&mut self.members)?;
        restore_power(&mut self.members)?;
        self.finish("cut the power of all members at once".to_owned()).await
    }

    /// Blocks every write of the member for several seconds.
    pub(crate) async fn hang_disk(mut self) -> Result<String> {
        let name = self.name()?;
        self.members[self.at].disk()?.freeze()?;
        pause(HANG_MIN).await;
        let written = self.wait_for_majority().await;
        self.members[self.at].disk()?.thaw()?;
        written?;
        self.finish(format!("made the disk of {name} hang")).await
    }

    /// Makes the writes of the member take hundreds of milliseconds.
    pub(crate) async fn slow_disk(mut self) -> Result<String> {
        let name = self.name()?;
        let stalls = stall_disk(self.members[self.at], self.random).await?;
        self.finish(format!("slowed the disk of {name} with {stalls} stalls")).await
    }

    /// Changes bits in a data file of the member, and replaces the member afterwards.
    pub(crate) async fn flip_bits(mut self) -> Result<String> {
        let description =
            bit_flip::inject(&mut self.members, self.at, self.random, self.load, self.findings)
                .await?;
        self.finish(description).await
    }

    /// Moves the wall clock of the member forward and back.
    pub(crate) async fn jump_clock(self) -> Result<String> {
        let description = clock_jump::inject(self.members[self.at], self.findings).await?;
        self.finish(description).await
    }

    fn name(&self) -> Result<String> {
        Ok(self.members[self.at].flag("--name")?.to_owned())
    }

    async fn wait_for_majority(&self) -> Result<()> {
        if self.members.len() >= FAULT_TOLERANT_SIZE {
            wait_for_new_write(self.load).await?;
        }
        Ok(())
    }

    /// Waits until all members serve requests again.
    async fn finish(self, description: String) -> Result<String> {
        for member in self.members {
            member.ready().await?;
        }
        Ok(description)
    }
}

/// Returns whether a running member reads the clock that [`FaultTarget::jump_clock`] shifts. A
/// statically linked server, such as etcd, does not.
pub(crate) fn can_shift_clock(member: &Member) -> bool {
    member.clock_reads().is_ok_and(|reads| reads > 0)
}

/// Stops the members and their disks. The processes can be inspected until [`restore_power`].
pub(crate) fn cut_power(members: &mut [&mut Member]) -> Result<()> {
    // Order: freeze the processes first. A running member would see its disk fail, which is a
    // different fault.
    members.iter().try_for_each(|member| member.freeze())?;
    members.iter_mut().try_for_each(|member| member.disk()?.cut_power())
}

/// Starts the members on the data that had reached their disks, and does not wait for them.
pub(crate) fn restore_power(members: &mut [&mut Member]) -> Result<()> {
    for member in members.iter_mut() {
        if member.pid().is_some() {
            member.kill()?;
        }
        member.disk()?.restore_power()?;
    }
    members.iter_mut().try_for_each(|member| member.start())
}

/// Repeatedly freezes the disk, with only brief gaps in between, and returns the number of stalls.
async fn stall_disk(member: &mut Member, random: &mut ChaCha8Rng) -> Result<u32> {
    let (began, mut stalls) = (Instant::now(), 0);
    while began.elapsed() < SLOW_FOR {
        member.disk()?.freeze()?;
        pause(Duration::from_millis(random.random_range(STALL_MS))).await;
        member.disk()?.thaw()?;
        stalls += 1;
    }
    Ok(stalls)
}
