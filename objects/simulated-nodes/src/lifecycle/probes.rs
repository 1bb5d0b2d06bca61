//! Computes when the probes of a running container pass, and when they reach their failure
//! threshold.
//!
//! Invariant: a probe passes unless its command fails or times out, it checks a file that the
//! container has removed, or the pod's annotation names it. No probe opens a connection.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, Probe};
use kube::ResourceExt as _;
use values::shell::{ScriptEnd, ScriptRun};

use crate::program::{self, after, whole_seconds};

/// The pod annotation that lists the probes that should fail: `readiness`, `liveness`, `startup`.
pub(crate) const FAILING: &str = "engram.dev/failing-probes";

/// Simulates the probes for one run of a container.
pub(crate) struct Prober<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) container: &'a Container,
    pub(crate) run: &'a ScriptRun,
    pub(crate) started: Timestamp,
    /// The time of the last change to the pod's failing-probes annotation.
    pub(crate) annotated: Timestamp,
}

/// The times at which a probe passes, fails and reaches its failure threshold. `Timestamp::MAX`
/// means never.
pub(crate) struct ProbeTimes {
    pub(crate) passes: Timestamp,
    /// The time of the first failure.
    pub(crate) fails: Timestamp,
    pub(crate) gives_up: Timestamp,
    /// The probe's output when it fails.
    pub(crate) output: String,
}

impl Prober<'_> {
    /// Computes the times of a probe that does not begin before `earliest`.
    pub(crate) fn times(
        &self,
        name: &str,
        probe: Option<&Probe>,
        earliest: Timestamp,
    ) -> ProbeTimes {
        let never = Timestamp::MAX;
        let Some(probe) = probe else {
            return ProbeTimes {
                passes: earliest,
                fails: never,
                gives_up: never,
                output: String::new(),
            };
        };
        let first =
            after(self.started, probe.initial_delay_seconds.unwrap_or(0).into()).max(earliest);
        let period = i64::from(probe.period_seconds.unwrap_or(10));
        let repeated = |from, times: i32| after(from, (i64::from(times) - 1) * period);
        let passes = repeated(first, probe.success_threshold.unwrap_or(1));
        let (fails, output) = self.failure(name, probe).unwrap_or((never, String::new()));
        ProbeTimes {
            passes: if fails <= passes { never } else { passes },
            gives_up: repeated(fails.max(first), probe.failure_threshold.unwrap_or(3)),
            fails,
            output,
        }
    }

    /// Returns the time from which the probe fails, and its output.
    fn failure(&self, name: &str, probe: &Probe) -> Option<(Timestamp, String)> {
        if self.pod.annotations().get(FAILING).is_some_and(|names| names.contains(name)) {
            return Some((self.annotated, format!("the annotation {FAILING} names it")));
        }
        let command = probe.exec.as_ref()?.command.as_ref()?;
        let run = program::follow(self.pod, self.container, command);
        let timeout = i64::from(probe.timeout_seconds.unwrap_or(1));
        match run.end {
            end if end == ScriptEnd::Never || whole_seconds(run.takes) > timeout => {
                Some((self.started, "command timed out".to_owned()))
            }
            ScriptEnd::Exit(0) => None,
            ScriptEnd::Exit(code) => Some((self.started, format!("exit status {code}"))),
            _ => {
                let last = command.last()?.split_whitespace().rfind(|word| *word != "]")?;
                let (file, at) = self.run.removed.iter().find(|(file, _)| file == last)?;
                let output = format!("{file}: No such file or directory");
                Some((after(self.started, whole_seconds(*at)), output))
            }
        }
    }
}
