//! Keeps an hour of samples of some counters, for the console's charts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::admin::HistorySample;
use tokio::time::Instant;

use super::Member;
use super::tasks::{every, tick};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const SAMPLES_MAX: usize = 361;

#[derive(Default)]
pub(crate) struct CounterHistory(Mutex<VecDeque<(Instant, HistorySample)>>);

impl CounterHistory {
    /// Returns the stored samples, followed by a current one.
    pub(crate) fn samples(&self, member: &Member) -> Vec<HistorySample> {
        let with_age = |(at, sample): &(Instant, HistorySample)| HistorySample {
            age_ms: at.elapsed().as_millis() as u64,
            ..*sample
        };
        self.0.lock().iter().map(with_age).chain([take_sample(member)]).collect()
    }
}

pub(super) async fn run(member: Arc<Member>) {
    let (mut ticks, mut stopped) = (every(SAMPLE_INTERVAL), member.stopped());
    while tick(&mut ticks, &mut stopped).await {
        let mut samples = member.history.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back((Instant::now(), take_sample(&member)));
    }
}

fn take_sample(member: &Member) -> HistorySample {
    let (operations, raft) = (member.reader().operation_counts(), member.consensus().metrics());
    HistorySample {
        age_ms: 0,
        writes: operations.puts + operations.deletes,
        reads: operations.ranges,
        watch_events: member.hub().counters().events_total,
        syncs: raft.sync_counts.iter().sum(),
        sync_us: raft.sync_total_ns / 1000,
    }
}
