//! The errors of an autoscaler's evaluation, from the outermost to the innermost. Their messages go
//! into the autoscaler's conditions and events.
//!
//! *Source* of the messages: kube-controller-manager 1.37.

use controller_runtime::api::paths::SegmentError;
use controller_runtime::error::message_of;
use controller_runtime::key::ObjectKey;
use values::selector::SelectorError;

const NO_PODS: &str = "no pods returned by selector while calculating replica count";
const NO_TARGET: &str = "neither a value target nor an average value target was set";

/// The reason why no replica count can be computed.
#[derive(Debug, thiserror::Error)]
pub(super) enum EvaluationError {
    #[error("selector is required")]
    NoSelector,
    #[error("couldn't convert selector into a corresponding internal selector object: {0}")]
    InvalidSelector(SelectorError),
    #[error(
        "pods by selector {selector} are controlled by more than one HPA (e.g. [{first} {second}])"
    )]
    AmbiguousSelector { selector: String, first: ObjectKey, second: ObjectKey },
    #[error("the autoscaler has no metrics")]
    NoMetrics,
    #[error("invalid metrics ({invalid} invalid out of {total}), first error is: {first}")]
    InvalidMetrics { invalid: usize, total: usize, first: Box<MetricFailure> },
}

/// The error of one of an autoscaler's metrics.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {cause}")]
pub(super) struct MetricFailure {
    /// The reason of the event and of the condition.
    pub(super) reason: String,
    /// The text that identifies the metric in the event that summarizes all failures.
    pub(super) context: String,
    pub(super) cause: MetricError,
}

/// The reason why a metric proposes no replica count.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetricError {
    #[error("unknown metric source type {0:?}")]
    UnknownType(String),
    #[error(
        "invalid resource metric source: neither an average utilization target nor an average \
         value (usage) target was set"
    )]
    NoResourceTarget,
    #[error("{NO_TARGET}")]
    NoPodsTarget,
    #[error("invalid {kind} metric source: {NO_TARGET}")]
    NoValueTarget { kind: &'static str },
    #[error("unable to get {subject}: {cause}")]
    Unavailable { subject: String, cause: Box<SourceError> },
    /// The usage or the utilization (`measure`) of a resource cannot be computed.
    #[error("failed to get {resource} {measure}: {cause}")]
    Resource { resource: String, measure: &'static str, cause: Box<MetricError> },
    #[error("{NO_PODS}")]
    NoPods,
    #[error("unable to calculate ready pods: {NO_PODS}")]
    NoReadyPods,
    #[error("did not receive metrics for targeted pods (pods might be unready)")]
    NoSamples,
    #[error("no metrics returned matched known pods")]
    NoMatchingSamples,
    #[error("missing pod-level request for {resource} in Pod {pod}")]
    NoPodRequest { resource: String, pod: String },
    #[error("missing request for {resource} in container {container} of Pod {pod}")]
    NoContainerRequest { resource: String, container: String, pod: String },
    #[error("container {container} not found in Pod {pod}")]
    NoContainer { container: String, pod: String },
}

/// The reason why a scale subresource or a metric cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("{}", message_of(.0))]
    Api(#[from] kube::Error),
    #[error(transparent)]
    Name(#[from] SegmentError),
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error("no matches for kind {kind:?} in group {group:?}")]
    UnknownKind { kind: String, group: String },
    #[error("unable to fetch metrics from {api} metrics API: {cause}")]
    Fetch { api: &'static str, cause: Box<SourceError> },
    #[error("no custom metrics API (custom.metrics.k8s.io) registered")]
    NoCustomApi,
    #[error("the server could not find the requested resource (get {subject})")]
    AdapterMissing { subject: String },
    #[error("the server is currently unable to handle the request (get {subject})")]
    AdapterDown { subject: String },
    #[error("no metrics returned from {api} metrics API")]
    NoResults { api: &'static str },
    #[error("the custom metrics API server returned {0} results when we asked for exactly one")]
    NotOneResult(usize),
    #[error("a value is not a quantity")]
    InvalidValue,
}

impl SourceError {
    /// Adds the name of the metrics API that was being read.
    pub(super) fn in_api(self, api: &'static str) -> Self {
        Self::Fetch { api, cause: Box::new(self) }
    }

    /// Adds the description of the metric that was being read.
    pub(super) fn for_metric(self, subject: String) -> MetricError {
        MetricError::Unavailable { subject, cause: Box::new(self) }
    }
}
