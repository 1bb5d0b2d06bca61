//! Append streams whose acknowledgements a test releases one by one.
//!
//! Such a stream behaves like a socket with large buffers: it takes every request at once, and
//! keeps the responses that were on the way when its link was cut.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::{mpsc, watch};

/// Controls the responses of one append stream.
#[derive(Clone, Default)]
pub(crate) struct ResponseGate(Arc<watch::Sender<Option<usize>>>);

impl ResponseGate {
    /// Holds back all further responses.
    pub(crate) fn hold(&self) {
        self.0.send_replace(Some(0));
    }

    /// Lets `count` more responses pass.
    pub(crate) fn release(&self, count: usize) {
        self.0.send_modify(|allowed| *allowed = allowed.map(|allowed| allowed + count));
    }

    /// Passes `responses` through the gate. The end of the stream is never passed while it is held.
    pub(crate) fn wrap<T: Send + 'static>(
        &self,
        responses: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let state = (buffered(responses), self.clone());
        let responses = stream::unfold(state, |(mut responses, gate)| async move {
            let response = responses.next().await;
            let has_ended = response.is_none();
            let may_pass = |allowed: &Option<usize>| allowed.is_none_or(|n| n > 0 && !has_ended);
            drop(gate.0.subscribe().wait_for(may_pass).await);
            gate.0.send_modify(|allowed| *allowed = allowed.map(|allowed| allowed - 1));
            Some((response?, (responses, gate)))
        });
        responses.boxed()
    }
}

/// Reads `items` to their end on a separate task, whether or not the result is read.
pub(crate) fn buffered<T: Send + 'static>(
    mut items: BoxStream<'static, T>,
) -> BoxStream<'static, T> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(item) = items.next().await {
            drop(sender.send(item));
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()
}
