//! Leader election with a Lease: one process runs the controllers while the others stand by.
//!
//! Invariants: the clocks of different processes are never compared. A Lease has expired once this
//! process has seen no change to it for its duration. A leader that cannot renew stops writing
//! before another process may start. Every step is a compare-and-swap on the Lease's
//! resourceVersion.
//!
//! Must not know: what the leader does.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, LazyLock, Weak};
use std::task::Poll;
use std::time::Duration;

use instrumentation::{Family, GaugeGuard, IntGauge};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::PostParams;
use kube::client::Body;
use kube::{Client, Resource};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tower::{BoxError, service_fn};

use crate::api::Api;
use crate::clock::Clock;
use crate::error::{is_conflict, is_not_found};

/// The default name of the Lease in `kube-system`.
pub const LEASE_NAME: &str = "engram-controllers";
const LEASE_NAMESPACE: &str = "kube-system";

/// How long a term may outlive its deadline before the process is unhealthy. *Source*: the
/// tolerance of kube-controller-manager's `leaderElection` check.
const OVERDUE_AFTER: Duration = Duration::from_secs(20);

/// How long a holder without peers leaves the Lease unwritten. It records a duration that is longer
/// by this time, so every other candidate still waits until the holder has stopped.
const QUIET_PERIOD: Duration = Duration::from_secs(15);

static LEADING: LazyLock<&Family<IntGauge, 1>> = LazyLock::new(|| {
    let help = "1 while this process holds the Lease.";
    Family::gauge("leader_election_master_status", help, ["name"]).register()
});
/// The terms that [`lead`] is running in this process.
static TERMS: Mutex<Vec<Weak<Term>>> = Mutex::new(Vec::new());

/// Returns whether this process still runs as a leader long after it failed to renew its Lease.
pub fn is_renewal_overdue() -> bool {
    let terms = TERMS.lock();
    terms.iter().filter_map(Weak::upgrade).any(|it| it.deadline().elapsed() > OVERDUE_AFTER)
}

/// The parameters of a leader election.
#[derive(Debug, Clone)]
pub struct Election {
    /// The name of the Lease.
    pub lease: String,
    /// The namespace of the Lease.
    pub namespace: String,
    /// The holder identity of this process.
    pub identity: String,
    /// How long a holder keeps the Lease without renewing it. This must be at least 3 seconds.
    pub duration: Duration,
    /// The time within which a holder must renew or stop leading. It is less than `duration`.
    pub renew_deadline: Duration,
    /// The interval between attempts to acquire or renew the Lease.
    pub retry_period: Duration,
    /// How long a term is only suspended after its renew deadline. Its writes wait meanwhile, and
    /// it resumes if no other process has held the Lease. An overloaded leader thus keeps its
    /// caches, instead of adding to the load by filling them again.
    pub suspension_max: Duration,
    /// The other servers of the cluster, if this process knows them.
    pub peers: Option<Arc<dyn ElectionPeers>>,
}

/// The knowledge that a candidate has of the other servers of its cluster.
pub trait ElectionPeers: std::fmt::Debug + Send + Sync {
    /// Returns whether no server could take over, so that the Lease can be written less often.
    fn is_alone(&self) -> bool;

    /// Returns whether a holder can never write to this cluster again, as after a restore.
    fn has_left(&self, holder: &str) -> bool;
}

impl Election {
    /// Returns an election in `kube-system`. The renew deadline and the retry period have the same
    /// ratios to `duration` as Kubernetes' defaults of 15, 10 and 2 seconds.
    pub fn new(lease: &str, identity: &str, duration: Duration) -> Self {
        Self {
            lease: lease.to_owned(),
            namespace: LEASE_NAMESPACE.to_owned(),
            identity: identity.to_owned(),
            duration,
            renew_deadline: duration * 2 / 3,
            retry_period: duration * 2 / 15,
            suspension_max: Duration::ZERO,
            peers: None,
        }
    }
}

/// One period of leadership. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Term {
    /// The token that is cancelled when the Lease is lost, and at shutdown.
    pub stop: CancellationToken,
    lost: CancellationToken,
    /// The time until which no other process can lead, minus a margin for in-flight requests.
    deadline: watch::Sender<Instant>,
    may_resume: bool,
}

/// The error of a write that the end of a term has interrupted. The write may still take effect.
#[derive(Debug, thiserror::Error)]
#[error("the leader lease was lost")]
pub struct LeaseLost;

impl Term {
    /// Returns a client whose requests fail once the Lease is lost, including requests that are
    /// already in flight. If the term can be suspended, this applies only to writes.
    pub fn fence(&self, client: &Client) -> Client {
        let (term, inner) = (self.clone(), client.clone());
        let send = service_fn(move |request: http::Request<Body>| {
            let (term, inner) = (term.clone(), inner.clone());
            async move {
                if term.may_resume && request.method() == http::Method::GET {
                    return Ok::<_, BoxError>(inner.send(request).await?);
                }
                Ok(term.run_fenced(inner.send(request)).await??)
            }
        });
        Client::new(send, client.default_namespace())
    }

    /// Waits while the term is suspended, and then runs `write` until the renew deadline. The write
    /// is dropped at that point, because it may not have been sent yet.
    pub(crate) async fn run_fenced<T>(
        &self,
        write: impl Future<Output = T>,
    ) -> Result<T, LeaseLost> {
        if self.may_resume {
            self.lost.run_until_cancelled(self.wait_until_renewed()).await;
        }
        tokio::select! {
            biased;
            () = self.wait_until_lost() => Err(LeaseLost),
            result = write => Ok(result),
        }
    }

    /// Returns a copy of the deadline. A borrow is a read lock, and a thread that took it twice
    /// would deadlock with a renewal.
    fn deadline(&self) -> Instant {
        *self.deadline.borrow()
    }

    async fn wait_until_renewed(&self) {
        drop(self.deadline.subscribe().wait_for(|deadline| Instant::now() < *deadline).await);
    }

    /// Waits until the deadline passes without a renewal.
    async fn wait_until_overdue(&self) {
        while Instant::now() < self.deadline() {
            tokio::time::sleep_until(self.deadline()).await;
        }
    }

    /// Waits until the Lease is lost. It checks the clock on every poll, because after the process
    /// was paused, a worker may run before the task that renews the Lease.
    async fn wait_until_lost(&self) {
        let mut lost = pin!(self.lost.run_until_cancelled(self.wait_until_overdue()));
        poll_fn(|context| match Instant::now() < self.deadline() {
            true => lost.as_mut().poll(context).map(drop),
            false => Poll::Ready(()),
        })
        .await;
    }
}

/// Acquires the Lease and runs `work`. On `shutdown`, waits for `work` to return and then releases
/// the Lease. If the Lease is lost, drops `work` and returns immediately.
pub async fn lead<F, W>(client: Client, election: Election, shutdown: CancellationToken, work: F)
where
    F: FnOnce(Term) -> W,
    W: Future<Output = ()>,
{
    assert!(election.renew_deadline < election.duration, "a leader stops before its lease ends");
    let api = Api::<Lease>::namespaced(client, &election.namespace);
    let leading = LEADING.series([&election.lease]);
    let mut candidate = Candidate { api, election, seen: None, quiet: None };
    let Some(deadline) = shutdown.run_until_cancelled(candidate.acquire()).await else { return };
    tracing::info!(lease = candidate.election.lease, "acquired the lease");
    let term = Arc::new(Term {
        stop: shutdown.child_token(),
        lost: CancellationToken::new(),
        deadline: watch::Sender::new(deadline),
        may_resume: !candidate.election.suspension_max.is_zero(),
    });
    TERMS.lock().retain(|other| other.strong_count() > 0);
    TERMS.lock().push(Arc::downgrade(&term));
    let report = async {
        loop {
            term.wait_until_renewed().await;
            let _leading = GaugeGuard::new(&leading);
            term.wait_until_overdue().await;
        }
    };
    let has_finished = tokio::select! {
        biased;
        () = report => false,
        () = candidate.keep_renewing(&term) => false,
        () = work(Term::clone(&term)) => true,
    };
    // Order: no request of this term is sent after another process can get the Lease.
    term.lost.cancel();
    term.stop.cancel();
    if has_finished {
        candidate.release().await;
    }
}

#[derive(Clone)]
struct Candidate {
    api: Api<Lease>,
    election: Election,
    /// The Lease's resourceVersion and the time at which this process first saw that version.
    seen: Option<(String, Instant)>,
    /// The resourceVersion of this process's write that began a quiet period, and the period's end.
    quiet: Option<(String, Instant)>,
}

impl Candidate {
    /// Waits until this process holds the Lease, and returns the deadline for the first renewal.
    async fn acquire(&mut self) -> Instant {
        loop {
            // Compute the deadline before the request. Other candidates count from the write, which
            // may happen long before its response arrives.
            let deadline = Instant::now() + self.election.renew_deadline;
            match tokio::time::timeout_at(deadline, self.try_hold(true)).await {
                Ok(Ok(true)) => return deadline,
                Ok(Err(error)) => tracing::warn!(%error, "the lease was not acquired"),
                Ok(Ok(false)) | Err(_) => {}
            }
            tokio::time::sleep(self.election.retry_period).await;
        }
    }

    /// Keeps renewing the Lease, and returns when it is lost.
    async fn keep_renewing(&mut self, term: &Term) {
        let mut last_attempt = Instant::now();
        let mut suspension_max = self.election.suspension_max;
        loop {
            let deadline = term.deadline() + suspension_max;
            let renewal = async {
                tokio::time::sleep_until(last_attempt + self.election.retry_period).await;
                last_attempt = Instant::now();
                self.renew(!term.may_resume).await
            };
            let outcome = tokio::time::timeout_at(deadline, renewal).await.ok();
            match outcome.filter(|_| Instant::now() < deadline) {
                Some((began, Ok(true))) => {
                    term.deadline.send_replace(began + self.election.renew_deadline);
                    suspension_max = self.election.suspension_max;
                }
                Some((_, Ok(false))) => {
                    return tracing::warn!("another instance took the leader lease");
                }
                Some((_, Err(error))) => {
                    tracing::warn!(%error, "the lease was not renewed");
                    // The store may have served only reads during the quiet period, so that healthy
                    // nodes have been silent since it began.
                    if self.quiet.is_some() {
                        suspension_max = self.election.suspension_max.saturating_sub(QUIET_PERIOD);
                    }
                }
                None => return tracing::warn!("the lease could not be renewed in time"),
            }
        }
    }

    /// Renews the Lease, and returns the result with the time at which its attempt began. If the
    /// first attempt gets no response, a second attempt runs beside it. The first is not abandoned,
    /// because on a slow server it is the one that finishes in time.
    async fn renew(&mut self, may_take_over: bool) -> (Instant, Result<bool, kube::Error>) {
        let delay = self.election.renew_deadline.saturating_sub(self.election.retry_period) / 2;
        let began = Instant::now();
        let mut copy = self.clone();
        let second = async {
            tokio::time::sleep(delay).await;
            (Instant::now(), copy.try_hold(false).await)
        };
        tokio::select! {
            result = self.try_hold(may_take_over) => (began, result),
            (began, Ok(true)) = second => (began, Ok(true)),
        }
    }

    /// Acquires or renews the Lease if that is allowed. Returns whether this process now holds it.
    async fn try_hold(&mut self, may_take_over: bool) -> Result<bool, kube::Error> {
        let lease = match self.api.get(&self.election.lease).await {
            Ok(lease) => lease,
            Err(error) if is_not_found(&error) => return self.create().await,
            Err(error) => return Err(error),
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.clone().unwrap_or_default();
        let is_holder = holder == self.election.identity;
        if !is_holder && !may_take_over {
            return Ok(false);
        }
        let is_first_look = self.seen.is_none();
        if !is_holder && !holder.is_empty() && !self.has_expired(&lease, &spec) {
            if is_first_look {
                tracing::info!(
                    lease = self.election.lease,
                    holder,
                    "another process has the lease"
                );
            }
            return Ok(false);
        }
        let is_alone = self.election.peers.as_ref().is_some_and(|peers| peers.is_alone());
        if is_holder && is_alone && self.is_quiet(&lease) {
            return Ok(true);
        }
        let quiet = if is_alone { QUIET_PERIOD } else { Duration::ZERO };
        // Order: the period begins before the write, from which the other candidates count.
        let quiet_until = Instant::now() + quiet;
        let mut wanted = lease;
        wanted.spec = Some(self.acquired_spec(&spec, is_holder, quiet));
        // Treat a conflict as an ordinary error rather than as a lost Lease, because an earlier
        // renewal may have arrived late.
        let held = self.api.replace(&self.election.lease, &PostParams::default(), &wanted).await?;
        let version = held.metadata.resource_version.filter(|_| is_alone);
        self.quiet = version.map(|version| (version, quiet_until));
        Ok(true)
    }

    /// Returns whether the last write still keeps others waiting for as long as a renewal would.
    fn is_quiet(&self, lease: &Lease) -> bool {
        self.quiet.as_ref().is_some_and(|(version, until)| {
            lease.metadata.resource_version.as_ref() == Some(version) && Instant::now() < *until
        })
    }

    fn has_expired(&mut self, lease: &Lease, spec: &LeaseSpec) -> bool {
        let version = lease.meta().resource_version.clone().unwrap_or_default();
        let since = match &self.seen {
            Some((seen, since)) if *seen == version => *since,
            _ => {
                self.seen = Some((version, Instant::now()));
                Instant::now()
            }
        };
        let seconds = spec.lease_duration_seconds.unwrap_or_default();
        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        let has_left = || self.election.peers.as_ref().is_some_and(|peers| peers.has_left(holder));
        since.elapsed() >= Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
            || (since.elapsed() >= self.election.duration && has_left())
    }

    async fn create(&self) -> Result<bool, kube::Error> {
        let lease = Lease {
            metadata: ObjectMeta {
                name: Some(self.election.lease.clone()),
                ..ObjectMeta::default()
            },
            spec: Some(self.acquired_spec(&LeaseSpec::default(), false, Duration::ZERO)),
        };
        // A Lease that exists by now is only an error, because this process may have created it.
        self.api.create(&PostParams::default(), &lease).await.map(|_| true)
    }

    fn acquired_spec(&self, before: &LeaseSpec, is_holder: bool, quiet: Duration) -> LeaseSpec {
        let now = MicroTime(Clock::SYSTEM.now());
        let transitions = before.lease_transitions.unwrap_or_default();
        let seconds = i32::try_from((self.election.duration + quiet).as_secs()).unwrap_or(i32::MAX);
        let first = before.holder_identity.is_none();
        LeaseSpec {
            holder_identity: Some(self.election.identity.clone()),
            lease_duration_seconds: Some(seconds),
            acquire_time: if is_holder { before.acquire_time.clone() } else { Some(now.clone()) },
            renew_time: Some(now),
            lease_transitions: Some(transitions.saturating_add((!is_holder && !first).into())),
            ..before.clone()
        }
    }

    /// Releases the Lease so that the next leader can start immediately. If this fails, the next
    /// leader waits for the Lease to expire.
    async fn release(&self) {
        // The two attempts of an abandoned renewal can still take effect, and cause conflicts.
        for _ in 0..3 {
            let Ok(mut lease) = self.api.get(&self.election.lease).await else { return };
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_deref() != Some(self.election.identity.as_str()) {
                return;
            }
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            let outcome =
                self.api.replace(&self.election.lease, &PostParams::default(), &lease).await;
            if !outcome.is_err_and(|error| is_conflict(&error)) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::context::{Context, ContextOptions};

    const MINUTE: Duration = Duration::from_secs(60);

    fn begin_term(deadline: Instant) -> Term {
        Term {
            stop: CancellationToken::new(),
            lost: CancellationToken::new(),
            deadline: watch::Sender::new(deadline),
            may_resume: true,
        }
    }

    /// Returns a client of a server at which `me` holds the Lease. `delay` maps the number of a
    /// request to its duration.
    fn serve_lease(delay: fn(u32) -> Duration) -> Client {
        let mut count = 0;
        let respond = service_fn(move |_: http::Request<Body>| {
            count += 1;
            let lease = r#"{"metadata": {}, "spec": {"holderIdentity": "me"}}"#.to_owned();
            let silence = tokio::time::timeout(delay(count), std::future::pending::<()>());
            silence.map(|_| http::Response::builder().body(lease))
        });
        Client::new(respond, "default")
    }

    #[tokio::test(start_paused = true)]
    async fn release_is_repeated_if_an_abandoned_renewal_causes_a_conflict() {
        let (sender, writes) = watch::channel(0);
        let respond = service_fn(move |request: http::Request<Body>| {
            let is_write = request.method() == http::Method::PUT;
            sender.send_modify(|count| *count += u32::from(is_write));
            // The first write acquires the Lease.
            let is_first_release = is_write && *sender.borrow() == 2;
            let (code, body) = match is_first_release {
                true => (409, r#"{"status": "Failure", "reason": "Conflict", "code": 409}"#),
                false => (200, r#"{"metadata": {}, "spec": {"holderIdentity": "me"}}"#),
            };
            std::future::ready(http::Response::builder().status(code).body(body.to_owned()))
        });
        let election = Election::new("test", "me", Duration::from_secs(15));
        let client = Client::new(respond, "default");
        lead(client, election, CancellationToken::new(), |_| async {}).await;
        assert_eq!(*writes.borrow(), 3);
    }

    #[tokio::test]
    async fn renewals_do_not_deadlock_with_writes() {
        let deadline = Instant::now() + 60 * MINUTE;
        let term = begin_term(deadline);
        let renewals = term.deadline.clone();
        let runtime = tokio::runtime::Handle::current();
        let (sender, finished) = tokio::sync::oneshot::channel();
        let writer = std::thread::spawn(move || {
            let _entered = runtime.enter();
            sender.send((0..50_000).all(|_| term.run_fenced(async {}).now_or_never().is_some()))
        });
        std::thread::spawn(move || {
            while !writer.is_finished() {
                renewals.send_replace(deadline);
            }
        });
        assert_eq!(tokio::time::timeout(MINUTE, finished).await, Ok(Ok(true)));
    }

    #[tokio::test(start_paused = true)]
    async fn leader_survives_a_renewal_that_is_unanswered_or_slow() {
        let unanswered: fn(u32) -> Duration = |count| MINUTE * u32::from(count == 4);
        let slow: fn(u32) -> Duration =
            |count| Duration::from_secs(if (4..6).contains(&count) { 7 } else { 0 });
        for delay in [unanswered, slow] {
            let election = Election::new("test", "me", Duration::from_secs(15));
            let work = |_| std::future::pending();
            let leading = lead(serve_lease(delay), election, CancellationToken::new(), work);
            assert!(tokio::time::timeout(MINUTE, leading).await.is_err(), "the term has ended");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_through_another_server_waits_for_a_suspended_term() {
        let term = begin_term(Instant::now());
        let options = ContextOptions { terms: vec![term.clone()], ..ContextOptions::default() };
        let context = Context::new(serve_lease(|_| MINUTE), options, CancellationToken::new());
        let mut write = pin!(context.run_fenced(async {}));
        assert!(tokio::time::timeout(MINUTE, &mut write).await.is_err());
        term.deadline.send_replace(Instant::now() + MINUTE);
        assert!(write.await.is_ok());
        term.lost.cancel();
        assert!(context.run_fenced(async {}).await.is_err());
    }
}
