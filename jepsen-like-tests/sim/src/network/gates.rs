//! Holds the messages of one lane in one direction, as a congested connection does.
//!
//! Invariant: a gate releases messages in the order of their arrival, and breaks no connection.

use std::sync::Arc;

use raft::Lane;
use tokio::sync::Semaphore;

use super::{Network, SharedNetwork};
use crate::rare::RareState;

/// A barrier for the requests and responses that one member sends to another on one lane.
pub(crate) struct Gate {
    route: (usize, usize, Lane),
    releases: Semaphore,
}

impl Gate {
    /// Lets the next message pass.
    pub(crate) fn release_one(&self) {
        if self.releases.available_permits() == 0 {
            self.releases.add_permits(1);
        }
    }

    /// Lets all messages pass from now on.
    pub(crate) fn open(&self) {
        self.releases.close();
    }
}

impl Network {
    /// Holds the messages from `from` to `to` on a lane until the returned gate releases them.
    pub(crate) fn hold(&self, from: usize, to: usize, lane: Lane) -> Arc<Gate> {
        self.shared.world.note(format_args!("lane {lane:?} m{from}>m{to} held"));
        let gate = Arc::new(Gate { route: (from, to, lane), releases: Semaphore::new(0) });
        self.change(|state| state.gates.push(Arc::clone(&gate)));
        gate
    }
}

impl SharedNetwork {
    /// Waits until a message is released, if its lane is held.
    pub(super) async fn pass_gate(&self, from: usize, to: usize, lane: Lane) {
        let holds =
            |gate: &&Arc<Gate>| gate.route == (from, to, lane) && !gate.releases.is_closed();
        let Some(gate) = self.state.lock().gates.iter().find(holds).cloned() else { return };
        let release = gate.releases.acquire().await;
        if let Ok(release) = release {
            release.forget();
            self.world.reach(RareState::SingleMessageReleased);
        }
    }
}
