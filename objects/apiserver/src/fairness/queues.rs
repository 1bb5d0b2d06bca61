//! The queues of one priority level.
//!
//! Each flow may use a few queues, called its hand, and joins the shortest of them. A flow that
//! floods its own hand therefore rarely blocks all queues of another flow (shuffle sharding). The
//! queue that has received the least service is dispatched next (start-time fair queuing). Service
//! is measured in seats times microseconds.
//!
//! Invariant: only queues with a waiting or running request use memory.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use schema::Value;
use tokio::sync::oneshot;

/// The estimated duration that a request is charged per seat until its actual duration is known.
const ESTIMATED_MICROS: u64 = 3000;
/// The maximum hand size. It is above the limit of validation, and guards against objects that were
/// stored without validation.
const HAND_MAX: u64 = 64;

/// The queuing configuration of a priority level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct QueueShape {
    count: u64,
    pub(super) hand: u64,
    length_max: u64,
}

impl QueueShape {
    pub(super) fn read(queuing: &Value) -> Option<Self> {
        let number = |name: &str| queuing[name].as_u64().filter(|number| *number > 0);
        let count = number("queues")?;
        let hand = number("handSize")?.min(count).min(HAND_MAX);
        Some(Self { count, hand, length_max: number("queueLengthLimit")? })
    }

    /// Returns the hand of a flow: a deterministic set of distinct queues.
    fn hand_of(self, flow: u64) -> Vec<u64> {
        let (mut hand, mut hasher) = (Vec::new(), DefaultHasher::new());
        while (hand.len() as u64) < self.hand {
            hasher.write_u64(flow);
            let queue = hasher.finish() % self.count;
            if !hand.contains(&queue) {
                hand.push(queue);
            }
        }
        hand
    }
}

/// The position of a request in a queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueuePosition {
    queue: u64,
    arrival: u64,
}

#[derive(Debug)]
struct QueuedRequest {
    arrival: u64,
    seats: u64,
    /// A sender that wakes the request when it is dropped.
    _turn: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct FlowQueue {
    waiting: VecDeque<QueuedRequest>,
    running: usize,
    service: u64,
}

/// The shuffle-sharded fair queues of one priority level.
#[derive(Debug, Default)]
pub(super) struct FairQueues {
    queues: BTreeMap<u64, FlowQueue>,
    /// The service of the most recently dispatched queue. An idle queue restarts from this value,
    /// so it cannot accumulate credit.
    service: u64,
    arrivals: u64,
    pub(super) waiting_seats: u64,
}

impl FairQueues {
    /// Enqueues a request and returns a receiver that completes when the request may run. Returns
    /// `None` if all queues of the flow are full.
    pub(super) fn join(
        &mut self,
        shape: QueueShape,
        flow: u64,
        seats: u64,
    ) -> Option<(QueuePosition, oneshot::Receiver<()>)> {
        let load = |queue: &u64| self.queues.get(queue).map(|it| (it.waiting.len(), it.running));
        let number = shape.hand_of(flow).into_iter().min_by_key(load)?;
        let queue = self.queues.entry(number).or_default();
        if queue.waiting.len() as u64 >= shape.length_max {
            return None;
        }
        if queue.waiting.is_empty() {
            queue.service = queue.service.max(self.service);
        }
        self.arrivals += 1;
        self.waiting_seats += seats;
        let (arrival, (_turn, turn)) = (self.arrivals, oneshot::channel());
        queue.waiting.push_back(QueuedRequest { arrival, seats, _turn });
        Some((QueuePosition { queue: number, arrival }, turn))
    }

    /// Wakes the next request if its seats fit, and returns the number of those seats. No request
    /// overtakes a wide request that does not fit yet.
    pub(super) fn start_next(&mut self, fits: impl Fn(u64) -> bool) -> Option<u64> {
        let busy = self.queues.values_mut().filter(|queue| !queue.waiting.is_empty());
        let queue = busy.min_by_key(|queue| (queue.service, queue.waiting[0].arrival))?;
        let seats = queue.waiting.pop_front_if(|request| fits(request.seats))?.seats;
        self.service = self.service.max(queue.service);
        self.waiting_seats -= seats;
        queue.service += seats * ESTIMATED_MICROS;
        queue.running += 1;
        Some(seats)
    }

    /// Removes a request that has finished or stopped waiting. Returns whether the request had been
    /// given its seats.
    pub(super) fn leave(&mut self, position: QueuePosition, seats: u64, ran: Duration) -> bool {
        let Some(queue) = self.queues.get_mut(&position.queue) else { return false };
        let found =
            queue.waiting.binary_search_by_key(&position.arrival, |request| request.arrival);
        if let Ok(index) = found {
            queue.waiting.remove(index);
            self.waiting_seats -= seats;
        } else {
            queue.running -= 1;
            queue.service += seats * ran.as_micros() as u64;
            queue.service -= seats * ESTIMATED_MICROS;
        }
        if queue.waiting.is_empty() && queue.running == 0 {
            self.queues.remove(&position.queue);
        }
        found.is_err()
    }
}
