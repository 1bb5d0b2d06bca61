//! kube-scheduler's configuration file, `KubeSchedulerConfiguration`.
//!
//! Invariant: an unknown field or plugin is an error; a field that has no effect in Engram is
//! logged.

pub(crate) mod args;
pub(crate) mod error;
mod profile;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use super::extender::Extender;
use crate::snapshot::DEFAULT_NAME;
use error::FieldProblem::{self, MustBe, Rule};
use error::{ConfigFieldError, require, require_in_range};
use profile::ProfileEntry;

pub(crate) use profile::SchedulerProfile;

const API_VERSION: &str = "kubescheduler.config.k8s.io/v1";
const KIND: &str = "KubeSchedulerConfiguration";
/// The fields that configure the kube-scheduler process. The scheduler ignores them, but its
/// caller may take them.
const PROCESS_FIELDS: [&str; 6] = [
    "clientConnection",
    "delayCacheUntilActive",
    "enableContentionProfiling",
    "enableProfiling",
    "leaderElection",
    "parallelism",
];

/// The reason why a configuration file is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SchedulerConfigError {
    /// The text is neither YAML nor JSON.
    #[error(transparent)]
    Syntax(#[from] Box<serde_saphyr::Error>),
    /// A field is unknown or has the wrong type.
    #[error(transparent)]
    Schema(#[from] serde_path_to_error::Error<serde_json::Error>),
    /// A value is invalid.
    #[error(transparent)]
    Invalid(#[from] ConfigFieldError),
}

/// The scheduler's profiles and extenders. The default matches kube-scheduler's default
/// configuration.
#[derive(Debug, Clone)]
pub struct SchedulerConfig {
    pub(crate) profiles: BTreeMap<String, Arc<SchedulerProfile>>,
    pub(crate) extenders: Arc<[Extender]>,
    pub(crate) backoff_first: Duration,
    pub(crate) backoff_max: Duration,
    /// How long an unschedulable pod waits before it is retried even though nothing changed.
    pub parked_max: Duration,
    /// The mistakes for which kube-scheduler would not start. The caller logs them.
    pub warnings: Vec<String>,
    pub(crate) process_fields: BTreeMap<&'static str, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct SchedulerFile {
    percentage_of_nodes_to_score: u32,
    pod_initial_backoff_seconds: Option<u32>,
    pod_max_backoff_seconds: Option<u32>,
    profiles: Vec<ProfileEntry>,
    extenders: Vec<Extender>,
}

impl Default for SchedulerConfig {
    fn default() -> Self {
        SchedulerFile::default().resolve().expect("the defaults are valid")
    }
}

impl SchedulerConfig {
    /// Returns whether the scheduler sends pods to an extender.
    pub fn has_extenders(&self) -> bool {
        !self.extenders.is_empty()
    }

    /// Parses a `KubeSchedulerConfiguration` in YAML or JSON.
    ///
    /// # Errors
    ///
    /// Returns a message about the first field that is unknown or invalid.
    pub fn parse(text: &str) -> Result<Self, SchedulerConfigError> {
        let mut tree: Value = serde_saphyr::from_str(text).map_err(Box::new)?;
        remove_nulls(&mut tree);
        let warnings = warnings::find_warnings(&tree);
        let mut take = |field: &str| tree.as_object_mut()?.remove(field);
        for (field, wanted) in [("apiVersion", API_VERSION), ("kind", KIND)] {
            let is_right = take(field).is_some_and(|given| given == wanted);
            require(is_right, field, MustBe(wanted))?;
        }
        let process_fields = PROCESS_FIELDS.into_iter().filter_map(|it| Some((it, take(it)?)));
        let process_fields = process_fields.collect();
        let file: SchedulerFile = serde_path_to_error::deserialize(tree)?;
        Ok(Self { warnings, process_fields, ..file.resolve()? })
    }

    /// Takes a field that configures the process, such as `leaderElection`. The scheduler warns
    /// about the fields that were not taken.
    pub fn take_process_field(&mut self, name: &str) -> Option<Value> {
        self.process_fields.remove(name)
    }
}

impl SchedulerFile {
    fn resolve(mut self) -> Result<SchedulerConfig, ConfigFieldError> {
        require_in_range("percentageOfNodesToScore", self.percentage_of_nodes_to_score, 0..=100)?;
        let first = self.pod_initial_backoff_seconds.unwrap_or(1);
        let max = self.pod_max_backoff_seconds.unwrap_or(10);
        require(first > 0, "podInitialBackoffSeconds", MustBe("greater than 0"))?;
        require(max >= first, "podMaxBackoffSeconds", MustBe("at least podInitialBackoffSeconds"))?;
        for (index, extender) in self.extenders.iter().enumerate() {
            extender.validate().map_err(|error| error.within(&format!("extenders[{index}]")))?;
        }
        let binders = self.extenders.iter().filter(|extender| extender.binds()).count();
        require(binders <= 1, "extenders", Rule("only one extender can implement bind"))?;
        // Compat: ignorable extenders are called last.
        self.extenders.sort_by_key(|extender| extender.ignorable);
        if self.profiles.is_empty() {
            self.profiles.push(ProfileEntry::default());
        }
        if let [only] = &mut self.profiles[..] {
            only.scheduler_name.get_or_insert_with(|| DEFAULT_NAME.to_owned());
        }
        let mut profiles = BTreeMap::new();
        for (index, entry) in self.profiles.into_iter().enumerate() {
            let name = entry.scheduler_name.clone().unwrap_or_default();
            let field = format!("profiles[{index}].schedulerName");
            require(!name.is_empty(), &field, FieldProblem::Required)?;
            require(!profiles.contains_key(&name), &field, FieldProblem::Duplicate(name.clone()))?;
            let profile = entry.resolve(self.percentage_of_nodes_to_score);
            let mut profile =
                profile.map_err(|error| error.within(&format!("profiles[{index}]")))?;
            let ignored = self.extenders.iter().flat_map(Extender::ignored_resources);
            profile.args.fit.ignored_resources.extend(ignored);
            profiles.insert(name, Arc::new(profile));
        }
        Ok(SchedulerConfig {
            profiles,
            extenders: self.extenders.into(),
            backoff_first: Duration::from_secs(first.into()),
            backoff_max: Duration::from_secs(max.into()),
            parked_max: Duration::from_secs(300),
            warnings: Vec::new(),
            process_fields: BTreeMap::new(),
        })
    }
}

/// Removes null fields recursively. The YAML parser limits the depth. Compat: a field without a
/// value counts as missing.
fn remove_nulls(tree: &mut Value) {
    match tree {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
