//! The knowledge about the source that one member keeps in memory. None of it is replicated.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use proto::etcdserverpb::ResponseHeader;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::dialer::SourceDialer;
use crate::link::StoreLink;

/// A link, and the facts that were verified when it was made.
pub(crate) struct VerifiedLink {
    pub(crate) link: StoreLink,
    pub(crate) cluster_id: u64,
    /// Whether the histories were not compared, because they were known to differ.
    pub(crate) had_alarm: bool,
}

/// A member's connection to the source.
#[derive(Default)]
pub(crate) struct SourceConnection {
    pub(crate) dialer: OnceLock<Box<dyn SourceDialer>>,
    pub(crate) link: Mutex<Option<VerifiedLink>>,
    pub(crate) next_endpoint: AtomicUsize,
    pub(crate) reads_started: AtomicU64,
    /// The number and the result of the last linearizable read.
    pub(crate) last_read: Mutex<(u64, ResponseHeader)>,
}

/// The distance between the two clusters, as one member has last seen it.
#[derive(Debug, Clone, Copy, Default)]
pub struct FollowLag {
    /// The number of revisions that the copy lacks.
    pub revisions: u64,
    /// The latest time for which the copy is known to be complete, or else the member's start.
    pub complete_at: Option<Instant>,
}

/// The measurements of one member.
#[derive(Default)]
pub(crate) struct LagMeter {
    pub(crate) lag: FollowLag,
    /// The time at which the source last responded to this member.
    pub(crate) reached_at: Option<Instant>,
    /// The revisions of the primary that the copy lacks, with the times at which they were current.
    pub(crate) samples: VecDeque<(i64, Instant)>,
}

/// The alarms of the source, apart from this cluster's fences.
#[derive(Clone, Copy, Default)]
pub(crate) struct SourceAlarms {
    pub(crate) is_fenced: bool,
    pub(crate) is_full: bool,
}
