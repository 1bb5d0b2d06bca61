//! Tracks which of a command's endpoints is in use, and fails over to another.
//!
//! Invariant: an endpoint counts as unresponsive only if a probe on a new connection gets no
//! response while another endpoint serves several probes. A slow request or an overloaded machine
//! therefore causes no failover.
//!
//! Must not know: the requests that are sent.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tonic::transport::Channel;

use super::DialOptions;
use super::probe::{Candidate, Readiness, choose};
use crate::ToolError;

/// The delay before the next endpoint is tried.
const RETRY_DELAY: Duration = Duration::from_millis(25);
/// The total time for which a read is retried across the endpoints.
///
/// *Source*: etcd's client gives up after 100 attempts that are 25 ms apart (`options.go`).
const RETRY_TIME: Duration = Duration::from_millis(2500);
/// The interval between two probes of one endpoint.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of probes that another endpoint must serve before the current one counts as
/// unresponsive.
const FAILOVER_AFTER_PROBES: usize = 3;

/// The channel in use, and the endpoint list and options for opening another. Clones share both.
#[derive(Debug, Clone)]
pub(crate) struct Endpoints {
    current: Arc<Mutex<Current>>,
    all: Option<Arc<(DialOptions, Vec<String>)>>,
}

#[derive(Debug, Clone)]
struct Current {
    channel: Channel,
    /// The position of the channel's endpoint in the list.
    index: usize,
}

impl Endpoints {
    /// Wraps a single channel, with no other endpoint to fail over to.
    pub(super) fn single(channel: Channel) -> Self {
        Self { current: Arc::new(Mutex::new(Current { channel, index: 0 })), all: None }
    }

    /// Connects to the first usable endpoint in the list.
    pub(super) async fn connect(dialing: &DialOptions, list: &[String]) -> Result<Self, ToolError> {
        let current = Arc::new(Mutex::new(connect_from(dialing, list, 0).await?));
        Ok(Self { current, all: Some(Arc::new((dialing.clone(), list.to_vec()))) })
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the channel that is currently in use.
    pub(super) fn channel(&self) -> Channel {
        self.current().channel.clone()
    }

    /// Returns whether there is another endpoint to fail over to.
    pub(super) fn has_several(&self) -> bool {
        self.all.as_ref().is_some_and(|all| all.1.len() > 1)
    }

    /// Returns how long a read may be retried across endpoints, or zero if there is no endpoint
    /// list.
    pub(super) fn retry_time(&self) -> Duration {
        self.all.as_ref().map_or(Duration::ZERO, |all| {
            all.0.request_timeout.map_or(RETRY_TIME, |longest| longest.min(RETRY_TIME))
        })
    }

    /// Waits briefly, then switches to the next usable endpoint.
    pub(super) async fn switch_to_next(&self) {
        let Some((dialing, list)) = self.all.as_deref() else { return };
        tokio::time::sleep(RETRY_DELAY).await;
        let next = self.current().index + 1;
        if let Ok(connected) = connect_from(dialing, list, next).await {
            *self.current() = connected;
        }
    }

    /// Completes once the current endpoint has stopped responding and another endpoint has replaced
    /// it.
    pub(super) async fn fail_over(&self) {
        let Some((dialing, list)) = self.all.as_deref().filter(|_| self.has_several()) else {
            return std::future::pending().await;
        };
        let mut probed = None;
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let index = self.current().index;
            let known = probed.take().filter(|known: &Candidate| known.index == index);
            tokio::select! {
                biased;
                alive = until_alive(dialing, list, index, known) => probed = Some(alive),
                other = find_stable_alternative(dialing, list, index) => {
                    *self.current() = Current { channel: other.channel, index: other.index };
                    return;
                }
            }
        }
    }
}

/// Connects to the best endpoint, trying them in order from index `first`. If there is only one
/// endpoint, it is not probed.
async fn connect_from(
    dialing: &DialOptions,
    list: &[String],
    first: usize,
) -> Result<Current, ToolError> {
    if let [only] = list {
        return Ok(Current { channel: dialing.channel(only).await?, index: 0 });
    }
    let order = (0..list.len()).map(|step| (first + step) % list.len()).collect();
    let Candidate { channel, index, .. } = choose(dialing, list, order).await?;
    Ok(Current { channel, index })
}

/// Completes when the endpoint at `index` responds to a probe. `known` is the connection of the
/// previous probe, which is tried first.
async fn until_alive(
    dialing: &DialOptions,
    list: &[String],
    index: usize,
    known: Option<Candidate>,
) -> Candidate {
    if let Some(known) = known
        && known.still_serves(dialing).await
    {
        return known;
    }
    loop {
        if let Ok(alive) = Candidate::dial(dialing, list, index).await {
            return alive;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// Completes when an endpoint other than the one at `index` has served several probes in a row.
async fn find_stable_alternative(
    dialing: &DialOptions,
    list: &[String],
    index: usize,
) -> Candidate {
    'search: loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let others = (1..list.len()).map(|step| (index + step) % list.len()).collect();
        let Ok(other) = choose(dialing, list, others).await else { continue };
        if other.readiness != Readiness::Serving {
            continue;
        }
        for _ in 1..FAILOVER_AFTER_PROBES {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if !other.still_serves(dialing).await {
                continue 'search;
            }
        }
        return other;
    }
}
