//! Backoff for replacing failed daemon pods, so that a kubelet that rejects a pod is not sent new
//! pods in a hot loop. Changing the set resets the backoff.

use std::collections::HashMap;
use std::time::Duration;

use controller_runtime::key::ObjectKey;
use k8s_openapi::api::apps::v1::DaemonSet;
use parking_lot::Mutex;
use tokio::time::Instant;

const DELAY_FIRST: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(15 * 60);

/// The time and delay of the last pod replacement, for each DaemonSet and node.
#[derive(Default)]
pub(super) struct RestartDelays(Mutex<HashMap<ObjectKey, HashMap<String, LastRestart>>>);

struct LastRestart {
    generation: Option<i64>,
    at: Instant,
    delay: Duration,
}

impl RestartDelays {
    /// Records a pod replacement, or returns the remaining delay if it is too early.
    pub(super) fn try_restart(
        &self,
        set: &DaemonSet,
        node: &str,
        now: Instant,
    ) -> Result<(), Duration> {
        let (mut sets, generation) = (self.0.lock(), set.metadata.generation);
        let nodes = sets.entry(ObjectKey::of(set)).or_default();
        let counts =
            |last: &LastRestart| last.generation == generation && now < last.at + 2 * DELAY_MAX;
        let delay = match nodes.get(node).filter(|last| counts(last)) {
            Some(last) if now < last.at + last.delay => return Err(last.at + last.delay - now),
            Some(last) => DELAY_MAX.min(2 * last.delay),
            None => DELAY_FIRST,
        };
        nodes.retain(|_, last| counts(last));
        nodes.insert(node.to_owned(), LastRestart { generation, at: now, delay });
        Ok(())
    }

    pub(super) fn forget(&self, set: &ObjectKey) {
        self.0.lock().remove(set);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_delay_doubles_per_node_and_resets_when_the_daemon_set_changes() {
        let (delays, mut set, now) =
            (RestartDelays::default(), DaemonSet::default(), Instant::now());
        assert_eq!(delays.try_restart(&set, "a", now), Ok(()));
        assert_eq!(delays.try_restart(&set, "a", now), Err(DELAY_FIRST));
        assert_eq!(delays.try_restart(&set, "b", now), Ok(()));
        let later = now + DELAY_FIRST;
        assert_eq!(delays.try_restart(&set, "a", later), Ok(()));
        assert_eq!(delays.try_restart(&set, "a", later), Err(2 * DELAY_FIRST));
        set.metadata.generation = Some(2);
        assert_eq!(delays.try_restart(&set, "a", later), Ok(()));
    }
}
