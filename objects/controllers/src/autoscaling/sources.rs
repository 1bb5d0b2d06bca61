//! The autoscaler's API requests: the scale subresource of any kind, and the three metrics APIs.
//!
//! Invariant: a missing or invalid value is never treated as zero.
//! *Units*: values are thousandths.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::paths::{escape, segment};
use controller_runtime::api::{body, parse};
use controller_runtime::error::{ignore_not_found, reason_of, status_of};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::autoscaling::v2::{CrossVersionObjectReference, MetricIdentifier};
use kube::Client;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;
use values::quantity::Amount;
use values::selector::LabelSelector;

use super::error::SourceError;
use super::samples::{PodSample, saturate};

const CUSTOM_GROUP: &str = "custom.metrics.k8s.io";
/// How long a discovery document is cached. It expires because kinds and metrics adapters can be
/// added and removed.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(30);

pub(super) struct MetricSources {
    client: Client,
    /// Cached discovery documents, keyed by path.
    discovery: Mutex<HashMap<String, (Instant, Arc<Value>)>>,
}

/// The samples of one metric, keyed by pod name.
type PodSamples = Result<HashMap<String, PodSample>, SourceError>;

impl MetricSources {
    pub(super) fn new(client: Client) -> Self {
        Self { client, discovery: Mutex::default() }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, kube::Error> {
        let request = http::Request::get(path).body(Vec::new());
        parse(&self.client.request_text(request.map_err(kube::Error::HttpError)?).await?)
    }

    pub(super) async fn put_scale(&self, path: &str, scale: &Scale) -> Result<(), kube::Error> {
        let request = http::Request::put(path).header("content-type", "application/json");
        let request = request.body(body(scale));
        self.client.request_text(request.map_err(kube::Error::HttpError)?).await.map(drop)
    }

    pub(super) async fn scale_path(
        &self,
        namespace: &str,
        target: &CrossVersionObjectReference,
    ) -> Result<String, SourceError> {
        let (root, plural) = self.find_kind(target).await?;
        Ok(format!(
            "{root}/namespaces/{namespace}/{plural}/{}/scale",
            segment("resource name", &target.name)?
        ))
    }

    /// Fetches the resource usage of the selected pods, or of one named container in each of them.
    pub(super) async fn resource(
        &self,
        namespace: &str,
        selector: &str,
        resource: &str,
        container: Option<&str>,
    ) -> PodSamples {
        let pods = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods");
        let path = format!("{pods}?labelSelector={}", escape(selector));
        let items = self.items("resource", &path, "pods.metrics.k8s.io").await?;
        Ok(items.iter().filter_map(|item| resource_sample(item, resource, container)).collect())
    }

    pub(super) async fn pods_metric(
        &self,
        namespace: &str,
        selector: &str,
        metric: &MetricIdentifier,
    ) -> PodSamples {
        let (root, series) = (self.custom_root().await?, series(metric, "metricLabelSelector")?);
        let path = format!(
            "{root}/namespaces/{namespace}/pods/%2A/{series}&labelSelector={}",
            escape(selector)
        );
        let items = self.items("custom", &path, &format!("pods.{CUSTOM_GROUP} *")).await?;
        let sample = |item: &Value| {
            let sample = PodSample { value: amount(&item["value"])?, cpu_since: None };
            Some((item["describedObject"]["name"].as_str()?.to_owned(), sample))
        };
        Ok(items.iter().filter_map(sample).collect())
    }

    pub(super) async fn object_metric(
        &self,
        namespace: &str,
        object: &CrossVersionObjectReference,
        metric: &MetricIdentifier,
    ) -> Result<i64, SourceError> {
        let (root, series) = (self.custom_root().await?, series(metric, "metricLabelSelector")?);
        let (_, plural) = self.find_kind(object).await.map_err(|cause| cause.in_api("custom"))?;
        let name = || segment("resource name", &object.name);
        let place = match (group_of(object), plural.as_str()) {
            // Ignore the given name, because an autoscaler may only read the metrics of its own
            // namespace.
            ("", "namespaces") => "metrics".to_owned(),
            ("", _) => format!("{plural}/{}", name()?),
            (group, _) => format!("{plural}.{group}/{}", name()?),
        };
        let path = format!("{root}/namespaces/{namespace}/{place}/{series}");
        let subject = format!("{plural}.{CUSTOM_GROUP} {}", object.name);
        let items = match self.items("custom", &path, &subject).await {
            Err(SourceError::NoResults { .. }) => Vec::new(),
            other => other?,
        };
        if items.len() != 1 {
            return Err(SourceError::NotOneResult(items.len()).in_api("custom"));
        }
        total("custom", &items)
    }

    /// Fetches an external metric and returns the sum of all series that its selector matches.
    pub(super) async fn external(
        &self,
        namespace: &str,
        metric: &MetricIdentifier,
    ) -> Result<i64, SourceError> {
        let (group, series) = ("external.metrics.k8s.io", series(metric, "labelSelector")?);
        let path = format!("/apis/{group}/v1beta1/namespaces/{namespace}/{series}");
        total(
            "external",
            &self.items("external", &path, &format!("{}.{group}", metric.name)).await?,
        )
    }

    /// Fetches a list of metrics and returns its items. An empty list is an error. `subject` names
    /// the request in error messages.
    async fn items(
        &self,
        api: &'static str,
        path: &str,
        subject: &str,
    ) -> Result<Vec<Value>, SourceError> {
        let mut list: Value =
            self.get(path).await.map_err(|error| classify_error(error, subject).in_api(api))?;
        match list.get_mut("items").map(Value::take) {
            Some(Value::Array(items)) if !items.is_empty() => Ok(items),
            _ => Err(SourceError::NoResults { api }),
        }
    }

    async fn custom_root(&self) -> Result<String, SourceError> {
        let roots =
            self.version_roots(CUSTOM_GROUP).await.map_err(|cause| cause.in_api("custom"))?;
        roots.into_iter().next().ok_or_else(|| SourceError::NoCustomApi.in_api("custom"))
    }

    /// Returns the path of an API version that serves the kind, and the kind's plural name. The
    /// version in the reference is ignored, because it may have been removed since the autoscaler
    /// was written.
    async fn find_kind(
        &self,
        object: &CrossVersionObjectReference,
    ) -> Result<(String, String), SourceError> {
        let (group, kind) = (group_of(object), &object.kind);
        for root in self.version_roots(group).await? {
            let document = self.discover(&root).await?;
            let of_kind = elements(&document["resources"]).filter(|it| it["kind"] == *kind);
            if let Some(plural) =
                of_kind.filter_map(|it| it["name"].as_str()).find(|name| !name.contains('/'))
            {
                return Ok((root, plural.to_owned()));
            }
        }
        Err(SourceError::UnknownKind { kind: kind.clone(), group: group.to_owned() })
    }

    /// Returns the paths of an API group's versions, with the preferred version first.
    async fn version_roots(&self, group: &str) -> Result<Vec<String>, SourceError> {
        if group.is_empty() {
            return Ok(vec!["/api/v1".to_owned()]);
        }
        let group = segment("group", group)?;
        let document = self.discover(&format!("/apis/{group}")).await?;
        let versions = elements(&document["versions"]).filter_map(|it| it["groupVersion"].as_str());
        Ok(versions.map(|version| format!("/apis/{version}")).collect())
    }

    /// Returns the discovery document at this path, or JSON null if the server has none.
    async fn discover(&self, path: &str) -> Result<Arc<Value>, SourceError> {
        let cached = self.discovery.lock().get(path).cloned();
        if let Some((_, document)) = cached.filter(|(at, _)| at.elapsed() < DISCOVERY_LIFETIME) {
            return Ok(document);
        }
        let found = ignore_not_found(self.get::<Value>(path).await)?;
        let Some(document) = found.map(Arc::new) else { return Ok(Arc::default()) };
        self.discovery.lock().insert(path.to_owned(), (Instant::now(), document.clone()));
        Ok(document)
    }
}

fn resource_sample(
    item: &Value,
    resource: &str,
    container: Option<&str>,
) -> Option<(String, PodSample)> {
    let containers =
        elements(&item["containers"]).filter(|it| container.is_none_or(|name| it["name"] == name));
    let value = sum(containers.map(|it| &it["usage"][resource]))?;
    let start = || {
        let window = values::duration::parse(item["window"].as_str().unwrap_or("0")).ok()?;
        let end = values::time::parse_saturating(item["timestamp"].as_str()?)?;
        end.checked_sub(SignedDuration::from_nanos(window)).ok()
    };
    let cpu_since = (resource == "cpu").then(|| start().unwrap_or(Timestamp::MIN));
    Some((item["metadata"]["name"].as_str()?.to_owned(), PodSample { value, cpu_since }))
}

fn total(api: &'static str, items: &[Value]) -> Result<i64, SourceError> {
    sum(items.iter().map(|item| &item["value"]))
        .ok_or_else(|| SourceError::InvalidValue.in_api(api))
}

/// Adds up quantities. Returns `None` if there are none or if any is invalid.
fn sum<'a>(quantities: impl Iterator<Item = &'a Value>) -> Option<i64> {
    quantities.map(amount).reduce(|sum, one| Some(sum?.saturating_add(one?)))?
}

fn amount(quantity: &Value) -> Option<i64> {
    Amount::from_json(quantity).filter(|_| !quantity.is_null()).map(saturate)
}

fn elements(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

fn group_of(object: &CrossVersionObjectReference) -> &str {
    object.api_version.as_ref().and_then(|it| it.split_once('/')).map_or("", |(group, _)| group)
}

/// Returns the last part of a metric's URL: the metric's name, followed by its selector in the
/// query parameter `parameter`.
fn series(metric: &MetricIdentifier, parameter: &str) -> Result<String, SourceError> {
    let selector = json!(metric.selector.clone().unwrap_or_default());
    let selector = LabelSelector::from_object(&selector)?;
    Ok(format!(
        "{}?{parameter}={}",
        segment("metric name", &metric.name)?,
        escape(&selector.to_string())
    ))
}

/// Converts the error of a metrics request. Compat: when an adapter is missing or down, the server
/// responds with plain text instead of a Status. Kubernetes' messages are used in that case,
/// because users search for them.
fn classify_error(error: kube::Error, subject: &str) -> SourceError {
    let has_status = matches!(reason_of(&error), "NotFound" | "ServiceUnavailable");
    match status_of(&error).filter(|_| !has_status) {
        Some(404) => SourceError::AdapterMissing { subject: subject.to_owned() },
        Some(503) => SourceError::AdapterDown { subject: subject.to_owned() },
        _ => SourceError::Api(error),
    }
}
