//! Forwards a follower's commands to the leader in batches, because each call costs the leader's
//! consensus thread far more than a command does.
//!
//! A lone command is sent at once. The commands that arrive during its call share the next call.
//!
//! Invariants: a command is sent at most once, with the term that its proposer saw. Only a leader
//! that has announced support for batches gets one. A call without a response delays later commands
//! by at most `FORWARD_WAIT_MAX`, so the queue holds only the commands of that time.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message as _;
use raft_proto::log::Command;
use raft_proto::peer::{ProposeRequest, ProposeResponse};
use store::MemberId;
use tokio::sync::{Notify, oneshot};

use super::Core;
use crate::errors::PeerError;
use crate::limits::{FORWARD_WAIT_MAX, PipelineLimits};
use crate::peer::Lane;
use crate::runtime::tasks;

type ForwardResult = Result<ProposeResponse, PeerError>;

/// A leader and its term.
type Destination = (MemberId, u64);

/// The queue of commands on their way to the leader.
#[derive(Default)]
pub(crate) struct Forwarder {
    queue: Mutex<VecDeque<ForwardedCommand>>,
    wakeup: Notify,
    /// The leader whose last response announced support for batches.
    accepts_batches: Mutex<Option<Destination>>,
}

struct ForwardedCommand {
    command: Command,
    to: Destination,
    reply: oneshot::Sender<ForwardResult>,
}

impl Forwarder {
    /// Queues a command for the leader at once, and returns the leader's response to it.
    ///
    /// *Cancellation*: the command is still sent. This member often applies a command before the
    /// leader responds.
    pub(super) fn forward(
        &self,
        command: Command,
        to: Destination,
    ) -> impl Future<Output = ForwardResult> + use<> {
        let (reply, response) = oneshot::channel();
        self.queue.lock().push_back(ForwardedCommand { command, to, reply });
        self.wakeup.notify_one();
        async { response.await.unwrap_or_else(|_| Err(no_response())) }
    }

    /// Empties the queue, and returns the commands of each call.
    fn take_calls(&self, limits: &PipelineLimits) -> Vec<Vec<ForwardedCommand>> {
        let accepts_batches = *self.accepts_batches.lock();
        let queue = std::mem::take(&mut *self.queue.lock());
        let (mut calls, mut bytes) = (Vec::<Vec<ForwardedCommand>>::new(), 0);
        for next in queue {
            let next_bytes = next.command.encoded_len();
            bytes += next_bytes;
            let may_join = accepts_batches == Some(next.to) && bytes <= limits.batch_bytes_max;
            match calls.last_mut() {
                Some(call)
                    if may_join
                        && call[0].to == next.to
                        && call.len() < limits.batch_commands_max =>
                {
                    call.push(next);
                }
                _ => {
                    bytes = next_bytes;
                    calls.push(vec![next]);
                }
            }
        }
        calls
    }
}

/// Sends the queued commands. Runs as a single task until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        tokio::select! {
            biased;
            () = core.stopped() => return,
            () = core.forwarder.wakeup.notified() => {}
        }
        let mut last_call = None;
        for commands in core.forwarder.take_calls(&core.config.pipeline) {
            last_call = Some(tasks::spawn(send(Arc::clone(&core), commands)));
        }
        if let Some(call) = last_call {
            drop(tokio::time::timeout(FORWARD_WAIT_MAX, call).await);
        }
    }
}

/// Makes one call, and passes each proposer its part of the response.
async fn send(core: Arc<Core>, commands: Vec<ForwardedCommand>) {
    let to @ (leader, term) = commands[0].to;
    let (mut batch, replies): (Vec<_>, Vec<_>) =
        commands.into_iter().map(|it| (it.command, it.reply)).unzip();
    let command = if batch.len() == 1 { batch.pop() } else { None };
    let header = Some(core.identity.header_to(leader));
    let request = ProposeRequest { header, command, term, batch, delegated: None };
    let result = tokio::select! {
        biased;
        () = core.stopped() => return,
        result = call(&core, leader, request) => result,
    };
    let accepts_batches = result.as_ref().is_ok_and(|response| response.accepts_batches);
    *core.forwarder.accepts_batches.lock() = accepts_batches.then_some(to);
    let results = match result {
        Ok(response) if replies.len() > 1 => response.batch.into_iter().map(Ok).collect(),
        result => vec![result; replies.len()],
    };
    for (reply, result) in replies.into_iter().zip(results) {
        drop(reply.send(result));
    }
}

async fn call(core: &Core, leader: MemberId, request: ProposeRequest) -> ForwardResult {
    let peer = core.peer(leader, Lane::Requests);
    let peer = peer.ok_or_else(|| PeerError::Rejected("no leader".to_owned()))?;
    let response =
        tokio::time::timeout(core.config.timing.request_timeout(), peer.propose(request));
    response.await.unwrap_or_else(|_| Err(no_response()))
}

fn no_response() -> PeerError {
    PeerError::NoResponse("timed out waiting for a response".to_owned())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use proto::etcdserverpb::PutRequest;
    use raft_proto::log::command::Request;

    use super::*;
    use crate::limits::BATCH_BYTES_MAX;

    /// Returns the number of commands in each call, for commands with these terms and sizes.
    fn calls(accepting_term: u64, commands: &[(u64, usize)]) -> Vec<usize> {
        let forwarder = Forwarder::default();
        *forwarder.accepts_batches.lock() = Some((MemberId(1), accepting_term));
        for (term, bytes) in commands {
            let put = PutRequest { value: vec![0; *bytes].into(), ..PutRequest::default() };
            let command = Command { header: None, request: Some(Request::Put(put)) };
            assert!(forwarder.forward(command, (MemberId(1), *term)).now_or_never().is_none());
        }
        forwarder.take_calls(&PipelineLimits::DEFAULT).iter().map(Vec::len).collect()
    }

    #[test]
    fn waiting_commands_of_one_term_share_a_call_of_limited_size() {
        assert_eq!(calls(2, &[(1, 9), (2, 9), (2, 9), (2, 9), (3, 9)]), [1, 3, 1]);
        assert_eq!(calls(2, &[(2, BATCH_BYTES_MAX * 2 / 5); 5]), [2, 2, 1]);
    }

    #[test]
    fn leader_that_has_not_announced_batches_gets_single_commands() {
        assert_eq!(calls(1, &[(2, 9); 3]), [1, 1, 1]);
    }
}
