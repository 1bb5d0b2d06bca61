//! The token buckets of one client limit on one member.
//!
//! The size of a response is known only afterwards. A call therefore pays a deposit of the client's
//! recent average, and the balance may become negative. Without the deposit, all waiting lists
//! would start at the same moment.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use proto::admin::{ClientLimit, LimitStatus};
use proto::status::EtcdError;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The longest delay of a call. It is below the 5 s after which etcdctl and many clients give up.
const DELAY_MAX: Duration = Duration::from_secs(4);
const WAITING_MAX: usize = 4096;
/// The longest time for which the first waiting call does not notice a returned deposit.
const RECHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The delay of a rejection, which keeps a client that retries at once from causing load.
const REJECTION_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct LimitBucket {
    pub(super) limit: ClientLimit,
    pub(super) range: Option<ipnet::IpNet>,
    balance: Mutex<Balance>,
    /// Calls take this lock in the order of their arrival.
    turn: tokio::sync::Mutex<()>,
    waiting: Semaphore,
    exceeded: AtomicU64,
    rejected: AtomicU64,
}

/// The calls and bytes that the client may use now. They add up for at most one second.
#[derive(Debug)]
struct Balance {
    at: Instant,
    calls: f64,
    bytes: f64,
    mean_call_bytes: f64,
}

/// The amounts that a call has paid in advance. Dropping it returns them.
#[derive(Debug)]
pub(crate) struct Deposit {
    bucket: Arc<LimitBucket>,
    calls: f64,
    bytes: f64,
}

impl LimitBucket {
    pub(super) fn new(limit: ClientLimit) -> Arc<Self> {
        let (calls, bytes) = (limit.calls_per_second as f64, limit.bytes_per_second as f64);
        Arc::new(Self {
            range: limit.client.as_ref().and_then(|client| super::parse_range(&client.address)),
            limit,
            balance: Mutex::new(Balance {
                at: Instant::now(),
                calls,
                bytes,
                mean_call_bytes: bytes / 4.0,
            }),
            turn: tokio::sync::Mutex::default(),
            waiting: Semaphore::new(WAITING_MAX),
            exceeded: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
        })
    }

    pub(super) fn blocks(&self) -> bool {
        self.limit.blocked && !self.limit.report_only
    }

    /// Waits until the limit allows one more call, or rejects the call.
    pub(super) async fn admit(self: &Arc<Self>) -> Result<Option<Deposit>, EtcdError> {
        if !self.limit.blocked
            && self.waiting.available_permits() == WAITING_MAX
            && let Ok(deposit) = self.try_take()
        {
            return Ok(Some(deposit));
        }
        self.exceeded.fetch_add(1, Relaxed);
        if self.limit.report_only {
            return Ok(None);
        }
        if !self.limit.blocked
            && let Ok(_place) = self.waiting.try_acquire()
            && let Ok(deposit) = timeout(DELAY_MAX, self.take_in_turn()).await
        {
            return Ok(Some(deposit));
        }
        self.rejected.fetch_add(1, Relaxed);
        sleep(REJECTION_DELAY).await;
        Err(if self.limit.blocked {
            EtcdError::ClientBlocked
        } else {
            EtcdError::RateLimitExceeded
        })
    }

    /// Takes one call in advance, and waits until it is due. It holds no place in the queue,
    /// because the stream that awaits it may not be polled for a long time.
    pub(super) async fn reserve(self: &Arc<Self>) {
        let Err(wait) = self.try_take() else { return };
        self.exceeded.fetch_add(1, Relaxed);
        if !self.limit.report_only {
            self.refill().calls -= 1.0;
            let mut if_canceled = Deposit { bucket: Arc::clone(self), calls: 1.0, bytes: 0.0 };
            sleep(wait).await;
            if_canceled.spend_calls();
        }
    }

    async fn take_in_turn(self: &Arc<Self>) -> Deposit {
        let _turn = self.turn.lock().await;
        loop {
            match self.try_take() {
                Ok(deposit) => return deposit,
                Err(wait) => sleep(wait.min(RECHECK_INTERVAL)).await,
            }
        }
    }

    fn try_take(self: &Arc<Self>) -> Result<Deposit, Duration> {
        let mut balance = self.refill();
        let wait = time_for(1.0 - balance.calls, self.limit.calls_per_second)
            .max(time_for(-balance.bytes, self.limit.bytes_per_second));
        if !wait.is_zero() {
            return Err(wait);
        }
        balance.calls -= 1.0;
        balance.bytes -= balance.mean_call_bytes;
        Ok(Deposit { bucket: Arc::clone(self), calls: 0.0, bytes: balance.mean_call_bytes })
    }

    pub(super) fn charge(&self, bytes: u64) {
        let mut balance = self.refill();
        // A client that is not slowed down would build up a debt without end.
        if !self.limit.report_only || balance.bytes >= 0.0 {
            balance.bytes -= bytes as f64;
        }
        if self.limit.bytes_per_second > 0 && balance.bytes < 0.0 {
            self.exceeded.fetch_add(1, Relaxed);
        }
    }

    /// Returns how long the client's streams have to pause.
    pub(super) fn debt(&self) -> Duration {
        let rate = if self.limit.report_only { 0 } else { self.limit.bytes_per_second };
        time_for(-self.refill().bytes, rate)
    }

    pub(super) fn status(&self) -> LimitStatus {
        let (exceeded, rejected) = (self.exceeded.load(Relaxed), self.rejected.load(Relaxed));
        LimitStatus { limit: Some(self.limit.clone()), exceeded, rejected }
    }

    fn refill(&self) -> parking_lot::MutexGuard<'_, Balance> {
        let (mut balance, now) = (self.balance.lock(), Instant::now());
        let seconds = (now - std::mem::replace(&mut balance.at, now)).as_secs_f64();
        let refill = |amount: f64, rate: u64| match rate as f64 {
            0.0 => 0.0,
            rate => (amount + seconds * rate).min(rate),
        };
        balance.calls = refill(balance.calls, self.limit.calls_per_second);
        balance.bytes = refill(balance.bytes, self.limit.bytes_per_second);
        balance
    }
}

impl Deposit {
    fn spend_calls(&mut self) {
        self.calls = 0.0;
    }

    /// Replaces the deposit by the size of the call.
    pub(crate) fn settle(mut self, bytes: u64) {
        let mut balance = self.bucket.refill();
        balance.bytes += std::mem::take(&mut self.bytes) - bytes as f64;
        balance.mean_call_bytes += (bytes as f64 - balance.mean_call_bytes) / 4.0;
    }
}

impl Drop for Deposit {
    fn drop(&mut self) {
        let mut balance = self.bucket.balance.lock();
        balance.calls += self.calls;
        balance.bytes += self.bytes;
    }
}

/// Returns the time in which a rate adds the missing amount. A rate of 0 is no limit.
fn time_for(missing: f64, rate: u64) -> Duration {
    Duration::try_from_secs_f64(missing / rate as f64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_above_the_rate_are_delayed_before_they_are_rejected() {
        for (report_only, expected) in [(false, 49..=50), (true, 100..=100)] {
            let limit = ClientLimit { calls_per_second: 10, report_only, ..ClientLimit::default() };
            let bucket = LimitBucket::new(limit);
            let results = join_all((0..100).map(|_| bucket.admit())).await;
            let admitted = results.iter().take_while(|result| result.is_ok()).count() as u64;
            assert!(expected.contains(&admitted), "{admitted}");
            assert_eq!(bucket.status().exceeded, 90);
            assert!(expected.contains(&(100 - bucket.status().rejected)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reservations_follow_the_rate_and_canceled_ones_cost_nothing() {
        let bucket =
            LimitBucket::new(ClientLimit { calls_per_second: 1, ..ClientLimit::default() });
        let (began, reserve) =
            (Instant::now(), |count| join_all((0..count).map(|_| bucket.reserve())));
        timeout(Duration::from_millis(10), reserve(100)).await.unwrap_err();
        reserve(10).await;
        assert_eq!(began.elapsed().as_secs_f64().round(), 10.0);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_large_lists_start_one_after_the_other() {
        let bucket =
            LimitBucket::new(ClientLimit { bytes_per_second: 1000, ..ClientLimit::default() });
        let began = Instant::now();
        let list = |_| async {
            let (deposit, started) = (bucket.admit().await.unwrap().unwrap(), began.elapsed());
            tokio::task::yield_now().await;
            deposit.settle(250);
            started
        };
        let starts = join_all((0..16).map(list)).await;
        assert!(starts[5..].windows(2).all(|it| (it[1] - it[0]).as_millis() > 200), "{starts:?}");
    }
}
