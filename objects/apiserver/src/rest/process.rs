//! The facts about this process that its components report: its version, start time and flags.
//!
//! Must not know: how the facts are read from the command line or the operating system.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use api_base::metrics::{Family, MetricFamily};
use jiff::Timestamp;
use schema::Value;
use serde_json::json;

use super::pages::{KUBERNETES_VERSION, version_document};

static CURRENT: OnceLock<ProcessInfo> = OnceLock::new();

/// The facts about a process. Until they are published, there is no `/statusz`, no `/flagz`, and
/// no identity Lease.
#[derive(Debug)]
pub struct ProcessInfo {
    /// The name of the machine.
    pub host_name: String,
    /// The time at which the process started.
    pub started: Timestamp,
    /// The flags that were given and have an effect.
    pub flags: BTreeMap<&'static str, String>,
}

impl ProcessInfo {
    /// Publishes the facts, and registers `kubernetes_build_info`. Later calls have no effect.
    pub fn publish(self) {
        if CURRENT.set(self).is_err() {
            return;
        }
        let labels = [
            ("major", "major"),
            ("minor", "minor"),
            ("git_version", "gitVersion"),
            ("git_commit", "gitCommit"),
            ("git_tree_state", "gitTreeState"),
            ("build_date", "buildDate"),
            ("go_version", "goVersion"),
            ("compiler", "compiler"),
            ("platform", "platform"),
        ];
        let (version, help) = (version_document(), "Always 1. The labels describe the binary.");
        let family = Family::gauge("kubernetes_build_info", help, labels.map(|(label, _)| label));
        let values = labels.map(|(_, field)| version[field].as_str().unwrap_or_default());
        family.register().series(values).set(1);
    }

    pub(crate) fn current() -> Option<&'static Self> {
        CURRENT.get()
    }

    pub(super) fn start_time_metric(&self) -> MetricFamily {
        let family =
            Family::float_gauge("process_start_time_seconds", "Unix time of the start.", []);
        family.series([]).set(self.started.as_duration().as_secs_f64());
        family.collect()
    }

    /// Returns the content of `/flagz`, as text and as the fields of an object.
    pub(super) fn describe_flags(&self) -> (String, Value) {
        let lines = self.flags.iter().map(|(name, value)| format!("{name}={value}\n"));
        (lines.collect(), json!({"flags": self.flags}))
    }

    /// Returns the content of `/statusz`, as text and as the fields of an object.
    pub(super) fn describe_status(&self, paths: &[&str]) -> (String, Value) {
        let up = Timestamp::now().duration_since(self.started).as_secs().max(0);
        let version = KUBERNETES_VERSION.trim_start_matches('v');
        let emulated = values::release::RELEASE;
        let text = format!(
            "\nStarted: {}\nUp: {} hr {:02} min {:02} sec\nBinary version: {version}\n\
             Emulation version: {emulated}\nPaths: {}\n",
            self.started.strftime("%a %b %e %H:%M:%S UTC %Y"),
            up / 3600,
            up / 60 % 60,
            up % 60,
            paths.join(" "),
        );
        let fields = json!({
            "startTime": values::time::text(self.started),
            "uptimeSeconds": up,
            "goVersion": "",
            "binaryVersion": version,
            "emulationVersion": emulated,
            "paths": paths,
        });
        (text, fields)
    }
}
