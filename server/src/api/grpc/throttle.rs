//! Applies the client limits to a gRPC call: delays its start, paces its stream, and ends it when
//! its client is blocked.
//!
//! Invariant: only a block stops the renewal of leases. Must not know: how a rate is measured.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, stream};
use proto::status::EtcdError;
use tokio::time::{Sleep, sleep};

use crate::clock::Stopwatch;
use crate::member::Member;
use crate::member::auth::Caller;
use crate::member::limiter::{ClientLimits, Deposit};
use crate::methods::{CallType, Method, Service};

/// The methods whose start no rate delays. Other clients wait for a release, and a watch stream is
/// charged for each watch.
const EXEMPT_METHODS: [&str; 5] = ["LeaseKeepAlive", "LeaseRevoke", "Unlock", "Resign", "Watch"];

/// The state of the limits on one call.
pub(super) struct Throttle {
    /// Completes when the call may start.
    admission: Option<BoxFuture<'static, Result<Vec<Deposit>, EtcdError>>>,
    admitted: Option<Stopwatch>,
    deposits: Vec<Deposit>,
    /// Yields the client's limits whenever they may have changed. Only long calls have it.
    changes: Option<BoxStream<'static, ClientLimits>>,
    limits: ClientLimits,
    is_stream: bool,
    is_paced: bool,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Throttle {
    /// Returns `None` if no limit can affect the call.
    pub(super) fn new(
        member: &Arc<Member>,
        method: &Method,
        extensions: &http::Extensions,
    ) -> Option<Box<Self>> {
        let is_stream = method.call_type != CallType::Unary;
        let is_long = match method.service {
            Service::Kv | Service::Watch | Service::Lease => is_stream,
            // A block ends a long call at any point, so a call that only writes must not be one.
            Service::Lock | Service::Election => {
                is_stream || matches!(method.name, "Lock" | "Campaign")
            }
            _ => return None,
        };
        if !is_long && !member.has_client_limits() {
            return None;
        }
        let (caller, is_renewal) =
            (Caller::from_extensions(extensions), method.name == "LeaseKeepAlive");
        Some(Box::new(Self {
            changes: is_long.then(|| follow_limits(Arc::clone(member), caller.clone())),
            admission: Some(
                admit(Arc::clone(member), caller, EXEMPT_METHODS.contains(&method.name)).boxed(),
            ),
            admitted: None,
            deposits: Vec::new(),
            limits: ClientLimits::default(),
            is_stream,
            is_paced: is_stream && !is_renewal,
            pause: None,
        }))
    }

    /// Returns whether the call may proceed now. *Errors*: the call must end.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), EtcdError>> {
        if let Some(admission) = &mut self.admission {
            let deposits = ready!(admission.poll_unpin(context))?;
            (self.admission, self.admitted) = (None, Some(Stopwatch::start()));
            // A long call would keep its deposit from the client's other calls.
            self.deposits = if self.changes.is_some() { Vec::new() } else { deposits };
        }
        while let Some(Poll::Ready(Some(limits))) =
            self.changes.as_mut().map(|it| it.poll_next_unpin(context))
        {
            (self.limits, self.pause) = (limits, None);
        }
        if self.limits.is_blocked() {
            return Poll::Ready(Err(EtcdError::ClientBlocked));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.poll_unpin(context));
            self.pause = None;
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn time_since_admission(&self) -> Duration {
        self.admitted.map(Stopwatch::elapsed).unwrap_or_default()
    }

    /// Counts data that the call has sent. A stream then pauses for its client's present debt.
    /// Later debt does not extend the pause, so the client's other calls cannot starve the stream.
    pub(super) fn count_sent(&mut self, bytes: u64) {
        if self.is_paced {
            self.limits.charge(bytes);
            let debt = self.limits.debt();
            self.pause = (!debt.is_zero()).then(|| Box::pin(sleep(debt)));
        }
    }

    /// Counts the size of the request and the response of a call that has ended.
    pub(super) fn settle(self, bytes: u64) {
        if !self.is_stream {
            self.limits.charge(bytes);
        }
        self.deposits.into_iter().for_each(|deposit| deposit.settle(bytes));
    }
}

async fn admit(
    member: Arc<Member>,
    caller: Caller,
    is_exempt: bool,
) -> Result<Vec<Deposit>, EtcdError> {
    let limits = current_limits(&member, &caller).await;
    if is_exempt { limits.check_blocks().await.map(|()| Vec::new()) } else { limits.admit().await }
}

async fn current_limits(member: &Member, caller: &Caller) -> ClientLimits {
    let Some(record) = caller.record().filter(|_| member.has_client_limits()) else {
        return ClientLimits::default();
    };
    if record.user_name().is_none() {
        member.identify(caller).await;
    }
    member.limits_on(record)
}

fn follow_limits(member: Arc<Member>, caller: Caller) -> BoxStream<'static, ClientLimits> {
    let mut changes = member.auth_changes();
    changes.mark_changed();
    let limits =
        stream::unfold((member, caller, changes), |(member, caller, mut changes)| async move {
            changes.changed().await.ok()?;
            Some((current_limits(&member, &caller).await, (member, caller, changes)))
        });
    limits.fuse().boxed()
}
