//! Counts of responses and errors over time, in a size that does not grow with the run.
//!
//! Must not know: how the counts are drawn.

use std::collections::BTreeMap;

use crate::rounds::load::RequestError;

/// The maximum number of time slices. When a run needs more, the slice length doubles.
const SLICES_MAX: u64 = 256;
const FIRST_SLICE_NS: u64 = 25_000_000;
/// A latency is rounded down to this many leading bits, which loses less than 4 %.
const LATENCY_BITS: u32 = 6;
/// The maximum number of distinct error messages that are counted separately.
const MESSAGES_MAX: usize = 20;
const OTHER_MESSAGES: &str = "(other messages)";

/// The latencies and errors of a test run's requests, grouped into time intervals of equal length.
#[derive(Debug)]
pub(super) struct Timeline {
    pub(super) slice_ns: u64,
    pub(super) slices: Vec<TimeSlice>,
    /// How often each error message occurred.
    pub(super) messages: BTreeMap<String, u64>,
}

/// The requests that ended in one slice of time.
#[derive(Debug, Default)]
pub(super) struct TimeSlice {
    /// For each rounded latency in nanoseconds, the number of responses.
    latencies: BTreeMap<u64, u64>,
    /// The number of failed requests that certainly changed nothing.
    pub(super) failed: u64,
    /// The number of failed writes that may have taken effect.
    pub(super) unknown: u64,
}

impl Default for Timeline {
    fn default() -> Self {
        Self { slice_ns: FIRST_SLICE_NS, slices: Vec::new(), messages: BTreeMap::new() }
    }
}

impl Timeline {
    pub(super) fn add_response(&mut self, invoked_ns: u64, returned_ns: u64) {
        let latency_ns = returned_ns.saturating_sub(invoked_ns);
        let dropped = (u64::BITS - latency_ns.leading_zeros()).saturating_sub(LATENCY_BITS);
        let rounded_ns = latency_ns >> dropped << dropped;
        *self.slice_at(returned_ns).latencies.entry(rounded_ns).or_default() += 1;
    }

    pub(super) fn add_error(&mut self, error: &RequestError) {
        let slice = self.slice_at(error.at_ns);
        *if error.is_outcome_unknown { &mut slice.unknown } else { &mut slice.failed } += 1;
        let fits = self.messages.len() < MESSAGES_MAX || self.messages.contains_key(&error.message);
        let message = if fits { &error.message } else { OTHER_MESSAGES };
        *self.messages.entry(message.to_owned()).or_default() += 1;
    }

    /// Returns the end of the last slice.
    pub(super) fn end_ns(&self) -> u64 {
        self.slice_ns * self.slices.len() as u64
    }

    fn slice_at(&mut self, at_ns: u64) -> &mut TimeSlice {
        while at_ns / self.slice_ns >= SLICES_MAX {
            self.slices = self.slices.chunks(2).map(TimeSlice::merge).collect();
            self.slice_ns *= 2;
        }
        let index = usize::try_from(at_ns / self.slice_ns).expect("it is below SLICES_MAX");
        self.slices.resize_with(self.slices.len().max(index + 1), TimeSlice::default);
        &mut self.slices[index]
    }
}

impl TimeSlice {
    pub(super) fn responses(&self) -> u64 {
        self.latencies.values().sum()
    }

    /// Returns the median and the highest latency, if there was a response.
    pub(super) fn latencies_ns(&self) -> Option<(u64, u64)> {
        let (half, mut seen) = (self.responses() / 2, 0);
        let (median, _) = self.latencies.iter().find(|(_, count)| {
            seen += **count;
            seen > half
        })?;
        Some((*median, *self.latencies.last_key_value()?.0))
    }

    fn merge(slices: &[Self]) -> Self {
        let mut merged = Self::default();
        for slice in slices {
            merged.failed += slice.failed;
            merged.unknown += slice.unknown;
            for (latency_ns, count) in &slice.latencies {
                *merged.latencies.entry(*latency_ns).or_default() += count;
            }
        }
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_latencies_survive_when_slices_are_merged() {
        const DAY_NS: u64 = 86_400_000_000_000;
        let mut timeline = Timeline::default();
        for (at_ns, latency_ns) in [(100, 3), (FIRST_SLICE_NS * 9, 5), (FIRST_SLICE_NS * 99, 60)] {
            timeline.add_response(at_ns - latency_ns, at_ns);
            let is_outcome_unknown = latency_ns == 5;
            timeline.add_error(&RequestError { at_ns, is_outcome_unknown, message: "down".into() });
        }
        timeline.add_response(DAY_NS - 1, DAY_NS);
        assert!(timeline.slices.len() as u64 <= SLICES_MAX && timeline.end_ns() > DAY_NS);
        let first = &timeline.slices[0];
        assert_eq!((first.responses(), first.failed, first.unknown), (3, 2, 1));
        assert_eq!(first.latencies_ns(), Some((5, 60)));
        assert_eq!(timeline.messages["down"], 3);
    }
}
