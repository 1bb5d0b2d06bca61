//! The queues of one level.
//!
//! Each flow may use a few of them, its hand, and joins the shortest: a flow that floods its own
//! hand seldom covers all of another's (shuffle sharding). The queue that has had the least service
//! goes next (start-time fair queuing). Service is counted in seats times microseconds.
//!
//! Invariant: only queues with a request that waits or runs take memory.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use schema::Value;
use tokio::sync::oneshot;

/// What a request is charged for each seat until its real time is known.
const GUESS_MICROS: u64 = 3000;
/// Above what validation allows; for objects that were stored without it.
const HAND_MAX: u64 = 64;

/// The numbers of a level's queues.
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

    /// The queues of a flow: always the same, and all different.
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

/// Names a request that joined a queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueuePlace {
    queue: u64,
    arrival: u64,
}

#[derive(Debug)]
struct QueuedRequest {
    arrival: u64,
    seats: u64,
    /// Dropping it wakes the request.
    _turn: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct FlowQueue {
    waiting: VecDeque<QueuedRequest>,
    running: usize,
    service: u64,
}

/// See the module's page.
#[derive(Debug, Default)]
pub(super) struct FairQueues {
    queues: BTreeMap<u64, FlowQueue>,
    /// The service of the queue that went last. An idle queue begins here: it saves up nothing.
    service: u64,
    arrivals: u64,
    pub(super) waiting_seats: u64,
}

impl FairQueues {
    /// Adds a request; the receiver ends when it is its turn. None if all its queues are full.
    pub(super) fn join(
        &mut self,
        shape: QueueShape,
        flow: u64,
        seats: u64,
    ) -> Option<(QueuePlace, oneshot::Receiver<()>)> {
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
        Some((QueuePlace { queue: number, arrival }, turn))
    }

    /// Wakes the next request if its seats fit, and returns them. No request overtakes a wide one.
    pub(super) fn start_next(&mut self, fits: impl Fn(u64) -> bool) -> Option<u64> {
        let busy = self.queues.values_mut().filter(|queue| !queue.waiting.is_empty());
        let queue = busy.min_by_key(|queue| (queue.service, queue.waiting[0].arrival))?;
        let seats = queue.waiting.pop_front_if(|request| fits(request.seats))?.seats;
        self.service = self.service.max(queue.service);
        self.waiting_seats -= seats;
        queue.service += seats * GUESS_MICROS;
        queue.running += 1;
        Some(seats)
    }

    /// Takes a request out that ended or gave up. Returns whether it had got its seats.
    pub(super) fn leave(&mut self, place: QueuePlace, seats: u64, ran: Duration) -> bool {
        let Some(queue) = self.queues.get_mut(&place.queue) else { return false };
        let found = queue.waiting.binary_search_by_key(&place.arrival, |request| request.arrival);
        if let Ok(index) = found {
            queue.waiting.remove(index);
            self.waiting_seats -= seats;
        } else {
            queue.running -= 1;
            queue.service += seats * ran.as_micros() as u64;
            queue.service -= seats * GUESS_MICROS;
        }
        if queue.waiting.is_empty() && queue.running == 0 {
            self.queues.remove(&place.queue);
        }
        found.is_err()
    }
}
