//! Deliberate bugs (canaries) that the simulation must find, to show that its checks work.
//!
//! Each is in a simulated component, so the system under test is never modified.

use std::fmt;
use std::str::FromStr;

use anyhow::{Result, anyhow};

/// A bug that is injected on purpose, to verify that the simulation's checks detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// Log files report a successful sync without syncing.
    LostSync,
    /// The network link to one member alters a value in a replicated log entry.
    AlteredEntry,
    /// One member's storage engine occasionally drops a row from a write batch.
    LostRow,
    /// Clients use serializable reads, which can return stale data.
    StaleRead,
    /// One member sometimes withholds the last event of a batch from its watchers.
    LostEvent,
    /// The members' clocks run too fast, so leases expire early.
    FastClock,
    /// The network serves lease renewals from a cache instead of forwarding them.
    RememberedRenewal,
    /// A removed member is never notified of its removal.
    SilentRemoval,
    /// One member's engine drops alarm writes, so its alarms are lost on restart.
    LostAlarm,
    /// The sender stops waiting for a heartbeat's response once the next heartbeat is due.
    HastyHeartbeat,
    /// A paused clock jumps to the current time when it resumes, so leases expire early.
    LeapingClock,
    /// Members treat an unauthenticated client as a known user.
    SkippedAuthentication,
}

impl Canary {
    /// All canaries.
    pub const ALL: [Canary; 12] = [
        Canary::LostSync,
        Canary::AlteredEntry,
        Canary::LostRow,
        Canary::StaleRead,
        Canary::LostEvent,
        Canary::FastClock,
        Canary::RememberedRenewal,
        Canary::SilentRemoval,
        Canary::LostAlarm,
        Canary::HastyHeartbeat,
        Canary::LeapingClock,
        Canary::SkippedAuthentication,
    ];

    /// Returns the canary's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Canary::LostSync => "lost-sync",
            Canary::AlteredEntry => "altered-entry",
            Canary::LostRow => "lost-row",
            Canary::StaleRead => "stale-read",
            Canary::LostEvent => "lost-event",
            Canary::FastClock => "fast-clock",
            Canary::RememberedRenewal => "remembered-renewal",
            Canary::SilentRemoval => "silent-removal",
            Canary::LostAlarm => "lost-alarm",
            Canary::HastyHeartbeat => "hasty-heartbeat",
            Canary::LeapingClock => "leaping-clock",
            Canary::SkippedAuthentication => "skipped-authentication",
        }
    }
}

impl fmt::Display for Canary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Canary {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|canary| canary.name() == name);
        let known = Self::ALL.map(Canary::name).join(", ");
        found.ok_or_else(|| anyhow!("no canary is called {name:?}; there are {known}"))
    }
}
