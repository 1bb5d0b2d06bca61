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
use crate::error::is_not_found;

/// The default name of the Lease in `kube-system`.
pub const LEASE_NAME: &str = "engram-controllers";
const LEASE_NAMESPACE: &str = "kube-system";

/// How long a term may outlive its deadline before the process is unhealthy. *Source*: the
/// tolerance of kube-controller-manager's `leaderElection` check.
const OVERDUE_AFTER: Duration = Duration::from_secs(20);

static LEADING: LazyLock<&Family<IntGauge, 1>> = LazyLock::new(|| {
    let help = "1 while this process holds the Lease.";
    Family::gauge("leader_election_master_status", help, ["name"]).register()
});
/// The terms that [`lead`] is running in this process.
static TERMS: Mutex<Vec<Weak<Term>>> = Mutex::new(Vec::new());

/// Returns whether this process still runs as a leader long after it failed to renew its Lease.
pub fn is_renewal_overdue() -> bool {
    let terms = TERMS.lock();
    terms.iter().filter_map(Weak::upgrade).any(|it| it.deadline.borrow().elapsed() > OVERDUE_AFTER)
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

impl Term {
    /// Returns a client whose requests fail once the Lease is lost, including requests that are
    /// already in flight. If the term can be suspended, this applies only to writes.
    pub fn fence(&self, client: &Client) -> Client {
        let (term, inner) = (self.clone(), client.clone());
        let send = service_fn(move |request: http::Request<Body>| {
            let (term, inner) = (term.clone(), inner.clone());
            async move {
                let is_fenced = !term.may_resume || request.method() != http::Method::GET;
                if is_fenced && term.may_resume {
                    term.lost.run_until_cancelled(term.wait_until_renewed()).await;
                }
                tokio::select! {
                    biased;
                    () = term.wait_until_lost(), if is_fenced => {
                        Err(BoxError::from("the leader lease was lost"))
                    }
                    response = inner.send(request) => response.map_err(BoxError::from),
                }
            }
        });
        Client::new(send, client.default_namespace())
    }

    async fn wait_until_renewed(&self) {
        drop(self.deadline.subscribe().wait_for(|deadline| Instant::now() < *deadline).await);
    }

    /// Waits until the deadline passes without a renewal.
    async fn wait_until_overdue(&self) {
        while Instant::now() < *self.deadline.borrow() {
            let deadline = *self.deadline.borrow();
            tokio::time::sleep_until(deadline).await;
        }
    }

    /// Waits until the Lease is lost. It checks the clock on every poll, because after the process
    /// was paused, a worker may run before the task that renews the Lease.
    async fn wait_until_lost(&self) {
        let mut lost = pin!(self.lost.run_until_cancelled(self.wait_until_overdue()));
        poll_fn(|context| match Instant::now() < *self.deadline.borrow() {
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
    let mut candidate = Candidate { api, election, seen: None };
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

struct Candidate {
    api: Api<Lease>,
    election: Election,
    /// The Lease's resourceVersion and the time at which this process first saw that version.
    seen: Option<(String, Instant)>,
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
        loop {
            let deadline = *term.deadline.borrow() + self.election.suspension_max;
            let renewal = async {
                tokio::time::sleep(self.election.retry_period).await;
                (Instant::now(), self.try_hold(!term.may_resume).await)
            };
            let outcome = tokio::time::timeout_at(deadline, renewal).await.ok();
            match outcome.filter(|_| Instant::now() < deadline) {
                Some((began, Ok(true))) => {
                    term.deadline.send_replace(began + self.election.renew_deadline);
                }
                Some((_, Ok(false))) => {
                    return tracing::warn!("another instance took the leader lease");
                }
                Some((_, Err(error))) => tracing::warn!(%error, "the lease was not renewed"),
                None => return tracing::warn!("the lease could not be renewed in time"),
            }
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
        let mut wanted = lease;
        wanted.spec = Some(self.acquired_spec(&spec, is_holder));
        // Treat a conflict as an ordinary error rather than as a lost Lease, because an earlier
        // renewal may have arrived late.
        self.api.replace(&self.election.lease, &PostParams::default(), &wanted).await.map(|_| true)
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
        since.elapsed() >= Duration::from_secs(u64::try_from(seconds).unwrap_or_default())
    }

    async fn create(&self) -> Result<bool, kube::Error> {
        let lease = Lease {
            metadata: ObjectMeta {
                name: Some(self.election.lease.clone()),
                ..ObjectMeta::default()
            },
            spec: Some(self.acquired_spec(&LeaseSpec::default(), false)),
        };
        match self.api.create(&PostParams::default(), &lease).await {
            Ok(_) => Ok(true),
            Err(error) if crate::error::is_already_exists(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn acquired_spec(&self, before: &LeaseSpec, is_holder: bool) -> LeaseSpec {
        let now = MicroTime(Clock::SYSTEM.now());
        let transitions = before.lease_transitions.unwrap_or_default();
        let seconds = i32::try_from(self.election.duration.as_secs()).unwrap_or(i32::MAX);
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
        let Ok(mut lease) = self.api.get(&self.election.lease).await else { return };
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() != Some(self.election.identity.as_str()) {
            return;
        }
        spec.holder_identity = Some(String::new());
        spec.lease_duration_seconds = Some(1);
        let _ = self.api.replace(&self.election.lease, &PostParams::default(), &lease).await;
    }
}
