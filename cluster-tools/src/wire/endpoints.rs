//! The endpoints that a command was given: which one is asked, and the next when that one breaks
//! off.
//!
//! Must not know: what is asked.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tonic::transport::Channel;

use super::DialOptions;

/// The pause before another endpoint is tried.
const PAUSE: Duration = Duration::from_millis(25);
/// How long a read is tried at one endpoint after the other.
///
/// # Source
/// etcd's client gives up after a hundred tries with this pause between them (`options.go`).
const PATIENCE: Duration = Duration::from_millis(2500);

/// The channel in use, and how to open the next. Clones share both.
#[derive(Debug, Clone)]
pub(crate) struct Endpoints {
    current: Arc<Mutex<Current>>,
    others: Option<Arc<(DialOptions, Vec<String>)>>,
}

#[derive(Debug)]
struct Current {
    channel: Channel,
    /// How many endpoints were tried since; the first is the one that `channel` began with.
    tried: usize,
}

impl Endpoints {
    /// This endpoint and no other.
    pub(super) fn one(channel: Channel) -> Self {
        let current = Current { channel, tried: 0 };
        Self { current: Arc::new(Mutex::new(current)), others: None }
    }

    /// Begins with this channel, which leads to the endpoint at `first` in the list.
    pub(super) fn of(
        dialing: DialOptions,
        list: Vec<String>,
        first: usize,
        channel: Channel,
    ) -> Self {
        let current = Current { channel, tried: first };
        let others = Some(Arc::new((dialing, list)));
        Self { current: Arc::new(Mutex::new(current)), others }
    }

    /// The channel in use.
    pub(super) fn channel(&self) -> Channel {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).channel.clone()
    }

    /// How long a read may go from one endpoint to the next; zero where there is one alone.
    pub(super) fn patience(&self) -> Duration {
        self.others.as_ref().map_or(Duration::ZERO, |others| {
            others.0.request_timeout.map_or(PATIENCE, |longest| longest.min(PATIENCE))
        })
    }

    /// Goes on to the next endpoint, after a pause. One that is not reached is skipped the next
    /// time.
    pub(super) async fn next(&self) {
        let Some(others) = &self.others else { return };
        let (dialing, list) = &**others;
        tokio::time::sleep(PAUSE).await;
        let next = {
            let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
            current.tried += 1;
            &list[current.tried % list.len()]
        };
        if let Ok(channel) = dialing.channel(next).await {
            self.current.lock().unwrap_or_else(PoisonError::into_inner).channel = channel;
        }
    }
}
