//! The disks and networks on which both servers are measured.

use std::time::Duration;

use anyhow::{Context as _, Result};
use rig::link::{Link, LinkSpeed};
use rig::member::loopback_url;

use crate::process::Member;

const SYNC_DELAY: Duration = Duration::from_millis(2);
const ROUND_TRIP: Duration = Duration::from_millis(1);

/// The delays that are added to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conditions {
    /// The machine's own disk and loopback network.
    Native,
    /// Each sync takes as long as on a network volume.
    Slow,
    /// Syncs are slow, and the members are as far apart as the zones of a region.
    Far,
}

impl Conditions {
    /// Returns the name that a row has under these conditions.
    pub(super) fn label(self, name: &str) -> String {
        match self {
            Self::Native => name.to_owned(),
            Self::Slow => format!("slow: {name}"),
            Self::Far => format!("far: {name}"),
        }
    }

    /// Adds the delays to a cluster that has not started yet.
    pub(super) async fn apply(self, members: &mut [Member]) -> Result<()> {
        let mut founders = Vec::new();
        for member in &mut *members {
            member.machine.sync_delay = (self != Self::Native).then_some(SYNC_DELAY);
            if self == Self::Far {
                let port = member.flag("--listen-peer-urls")?.rsplit(':').next();
                let link = Link::open(port.context("no peer port")?.parse()?).await;
                link.set_speed(LinkSpeed { delay: ROUND_TRIP / 2, ..LinkSpeed::LOCAL });
                let url = loopback_url(link.port);
                member.add_argument(format!("--initial-advertise-peer-urls={url}"));
                founders.push(format!("{}={url}", member.flag("--name")?));
            }
        }
        if self == Self::Far {
            for member in members {
                member.add_argument(format!("--initial-cluster={}", founders.join(",")));
            }
        }
        Ok(())
    }
}
