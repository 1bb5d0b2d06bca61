//! Decides from the seed how each watch and each kind of write is perturbed in a period of a few
//! seconds.
//!
//! Invariant: every fault is a behaviour that Kubernetes allows a server, an admission plugin or a
//! network. A watch never skips an event without expiring, and a consistent read is never stale.
//!
//! Must not know: any resource or controller by name.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use crate::histories::draw::{Draw, Feature};

/// Watches lag and reconnect, and lists that allow it return an older state.
pub(in crate::histories) const STALE_VIEWS: Feature = Feature { name: "stale-views", percent: 85 };
/// Watches are held and then expire.
pub(in crate::histories) const MISSED_EVENTS: Feature =
    Feature { name: "missed-events", percent: 50 };
/// Writes fail without an effect.
pub(in crate::histories) const REJECTED_WRITES: Feature =
    Feature { name: "rejected-writes", percent: 85 };
/// Writes are slow, take effect late, or lose their response.
pub(in crate::histories) const LATE_WRITES: Feature = Feature { name: "late-writes", percent: 50 };

/// The codes and reasons with which a write is rejected. *Source*: a webhook denies with 400 unless
/// it sets a code, and a ValidatingAdmissionPolicy with 422. A quota returns 403 or 409, priority
/// and fairness 429, an unreachable webhook 500, and a starting server 503.
const REJECTIONS: [(u16, &str); 7] = [
    (400, "BadRequest"),
    (403, "Forbidden"),
    (409, "Conflict"),
    (422, "Invalid"),
    (429, "TooManyRequests"),
    (500, "InternalError"),
    (503, "ServiceUnavailable"),
];

/// The rejections that last: a policy denies every write that it matches.
const DENIALS: [(u16, &str); 2] = [(403, "Forbidden"), (422, "Invalid")];

/// A fault of the watches of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchFault {
    /// Each event arrives this much later.
    Lag(Duration),
    /// The connection breaks, and the client resumes the watch.
    Break,
    /// No event arrives until the period ends. The watch then expires, and the client lists again.
    Expire,
}

/// A fault of one write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteFault {
    /// The client gets this code and reason, and the write has no effect.
    Reject(u16, &'static str),
    /// The request arrives this much later.
    DelayRequest(Duration),
    /// The response arrives this much later.
    DelayResponse(Duration),
    /// The client gets a timeout at once, and the request arrives this much later.
    ApplyLate(Duration),
    /// The write takes effect, and the client gets a timeout.
    TimeOut,
    /// The write takes effect, and the connection breaks.
    Disconnect,
}

impl WriteFault {
    /// Returns the name under which the fault is counted.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Reject(..) => "writes rejected",
            Self::DelayRequest(_) | Self::DelayResponse(_) => "writes delayed",
            Self::ApplyLate(_) => "writes applied late",
            Self::TimeOut | Self::Disconnect => "responses lost",
        }
    }
}

/// Returns the fault of the watches with this name in a period.
pub(super) fn draw_watch_fault(draw: &Draw, period: u32, name: &str) -> Option<WatchFault> {
    let random = &mut draw.random(&format!("watch {name} in period {period}"));
    let (feature, fault) = match random.random_range(0..100) {
        0..28 => (STALE_VIEWS, WatchFault::Lag(draw_millis(random, 200..2500))),
        28..49 => (STALE_VIEWS, WatchFault::Lag(draw_millis(random, 2500..8000))),
        49..53 => (STALE_VIEWS, WatchFault::Break),
        53..60 => (MISSED_EVENTS, WatchFault::Expire),
        _ => return None,
    };
    draw.is_on(feature).then_some(fault)
}

/// Returns the fault of one write. In a period, a kind of write is healthy, fails now and then as
/// `each` decides, or always fails in the same way, as under a policy.
pub(super) fn draw_write_fault(
    draw: &Draw,
    period: u32,
    kind: &str,
    each: &mut ChaCha8Rng,
) -> Option<WriteFault> {
    let mut of_period = draw.random(&format!("{kind} in period {period}"));
    let random = match of_period.random_range(0..100) {
        0..4 => &mut of_period,
        4..12 => {
            let (code, reason) = *DENIALS.choose(&mut of_period)?;
            return draw.is_on(REJECTED_WRITES).then_some(WriteFault::Reject(code, reason));
        }
        12..65 if each.random_ratio(1, 3) => each,
        _ => return None,
    };
    let fault = match random.random_range(0..100) {
        0..60 => {
            let (code, reason) = *REJECTIONS.choose(random)?;
            return draw.is_on(REJECTED_WRITES).then_some(WriteFault::Reject(code, reason));
        }
        60..70 => WriteFault::DelayRequest(draw_millis(random, 50..2500)),
        70..76 => WriteFault::DelayResponse(draw_millis(random, 50..2500)),
        76..88 => WriteFault::ApplyLate(draw_millis(random, 200..8000)),
        88..94 => WriteFault::TimeOut,
        _ => WriteFault::Disconnect,
    };
    draw.is_on(LATE_WRITES).then_some(fault)
}

/// Returns a random duration in a range of milliseconds.
pub(crate) fn draw_millis(random: &mut ChaCha8Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::histories::draw::DrawOverrides;

    fn draw_with(feature: Feature) -> Draw {
        Draw::new(1, &[Feature { percent: 100, ..feature }], &DrawOverrides::default()).unwrap()
    }

    fn draw_writes(feature: Feature) -> Vec<WriteFault> {
        let draw = draw_with(feature);
        let each = &mut draw.random("each");
        (0..2000).filter_map(|period| draw_write_fault(&draw, period, "kind", each)).collect()
    }

    #[test]
    fn each_feature_draws_all_of_its_faults_and_no_others() {
        let rejections = draw_writes(REJECTED_WRITES);
        assert!(rejections.iter().all(|it| matches!(it, WriteFault::Reject(..))));
        for (code, reason) in REJECTIONS {
            assert!(rejections.contains(&WriteFault::Reject(code, reason)), "{code}");
        }
        let names = BTreeSet::from_iter(draw_writes(LATE_WRITES).into_iter().map(WriteFault::name));
        assert_eq!(names, ["responses lost", "writes applied late", "writes delayed"].into());
        assert_eq!(draw_writes(STALE_VIEWS), []);
        for (feature, expires) in [(STALE_VIEWS, false), (MISSED_EVENTS, true)] {
            let draw = draw_with(feature);
            let faults = (0..200).filter_map(|period| draw_watch_fault(&draw, period, "pods"));
            let kinds = BTreeSet::from_iter(faults.map(|it| it == WatchFault::Expire));
            assert_eq!(kinds, [expires].into());
        }
    }
}
