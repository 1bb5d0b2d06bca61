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
use rand::Rng as _;
use rand_chacha::ChaCha8Rng;

pub(crate) use replace::replace_member;

use crate::pause::pause;
use crate::process::Member;
use crate::rounds::client::RoundLoad;
use crate::rounds::writes_again;

/// A disk hangs for at least this long, which is more than the 5 s after which servers react.
const HANG_MIN: Duration = Duration::from_secs(8);
/// How long a disk stays slow.
const SLOW_FOR: Duration = Duration::from_secs(6);
/// A slow disk stalls again and again, each time for a number of milliseconds from this range.
const STALL_MS: std::ops::Range<u64> = 50..600;
/// The smallest cluster that has a majority without one of its members.
const FAULT_TOLERANT_SIZE: usize = 3;

/// A fault of the machine on which a member runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MachineFault {
    /// One member dies and loses the data that it has not synced.
    PowerLoss,
    /// All members lose power at once.
    PowerLossAll,
    /// Every write of one member blocks for several seconds.
    HungDisk,
    /// The writes of one member take hundreds of milliseconds.
    SlowDisk,
    /// Bits change in a data file of one member, which is replaced afterwards.
    BitFlip,
    /// The wall clock of one member jumps forward and back.
    ClockJump,
}

/// The result of a fault.
#[derive(Debug)]
pub(crate) struct FaultOutcome {
    /// A description of the injected fault, in the past tense.
    pub(crate) description: String,
    /// Wrong responses to the requests that the fault sent itself.
    pub(crate) findings: Vec<String>,
}

impl MachineFault {
    /// Gives a member the disk or clock that the fault needs. Call it before the first start.
    pub(crate) fn prepare(self, member: &mut Member) -> Result<()> {
        match self {
            Self::PowerLoss | Self::PowerLossAll | Self::HungDisk | Self::SlowDisk => {
                member.attach_disk()
            }
            Self::ClockJump => member.attach_clock(),
            Self::BitFlip => Ok(()),
        }
    }

    /// Returns whether a cluster of this size can recover from the fault.
    pub(crate) fn fits(self, size: usize) -> bool {
        self != Self::BitFlip || size >= FAULT_TOLERANT_SIZE
    }

    /// Injects the fault on `members[at]` under `load`, ends it, and waits until all members serve.
    ///
    /// Afterwards, a member may have another process id and another member id.
    pub(crate) async fn inject(
        self,
        members: &mut [&mut Member],
        at: usize,
        random: &mut ChaCha8Rng,
        load: &RoundLoad,
    ) -> Result<FaultOutcome> {
        let name = members[at].flag("--name")?.to_owned();
        let has_majority = members.len() >= FAULT_TOLERANT_SIZE;
        let majority_writes = async || match has_majority {
            true => writes_again(load).await.map(drop),
            false => Ok(()),
        };
        let mut findings = Vec::new();
        let description = match self {
            Self::PowerLoss => {
                cut_power(&mut members[at..=at])?;
                members[at].kill()?;
                majority_writes().await?;
                restore_power(&mut members[at..=at])?;
                format!("cut the power of {name}")
            }
            Self::PowerLossAll => {
                cut_power(members)?;
                restore_power(members)?;
                "cut the power of all members at once".to_owned()
            }
            Self::HungDisk => {
                members[at].disk()?.freeze()?;
                pause(HANG_MIN).await;
                let written = majority_writes().await;
                members[at].disk()?.thaw()?;
                written?;
                format!("made the disk of {name} hang")
            }
            Self::SlowDisk => {
                let stalls = stall_disk(members[at], random).await?;
                format!("slowed the disk of {name} with {stalls} stalls")
            }
            Self::BitFlip => bit_flip::inject(members, at, random, load, &mut findings).await?,
            Self::ClockJump => clock_jump::inject(members[at], &mut findings).await?,
        };
        for member in members {
            member.ready().await?;
        }
        Ok(FaultOutcome { description, findings })
    }
}

/// Returns whether a running member reads the clock that [`MachineFault::ClockJump`] shifts. A
/// statically linked server, such as etcd, does not.
pub(crate) fn can_shift_clock(member: &Member) -> bool {
    member.clock_reads().is_ok_and(|reads| reads > 0)
}

/// Stops the members and their disks. The processes can be inspected until [`restore_power`].
pub(crate) fn cut_power(members: &mut [&mut Member]) -> Result<()> {
    // Order: a member that still ran would see its disk fail, which is another fault.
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

/// Freezes the disk with only moments in between, and returns the number of stalls.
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
