//! Runs a batch of cases through the object lifecycle: create, list, update and delete. The
//! controllers get time to react after each step. The history of these changes is read at the end.
//!
//! Must not know: how cases are chosen, or what happens after a failure.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use schema::types::Shape;
use serde_json::{Value, json};

use super::ExtremeCase;
use super::cluster::{DevCluster, HISTORY};
use crate::client::ApiHttpResponse;
use crate::diff::steps::TABLE;
use crate::fields::request::{JsonRequest, ObjectName};

/// The maximum number of objects that a batch stores. The namespace's quota allows two pods for
/// each.
const OBJECTS_MAX: usize = 32;

/// The messages of server errors that kube-apiserver returns too, each with the reason.
const EXPECTED_SERVER_ERRORS: &[(&str, &str)] = &[
    (
        "resourceVersion should not be set on objects to be created",
        "kube-apiserver's storage layer returns a plain error, which becomes a 500",
    ),
    ("Error: target.name: Required value", "the errors of a Binding's validation become a 500"),
    ("target.name: Invalid value", "the errors of a Binding's validation become a 500"),
    ("Error: target.kind: Unsupported value", "the errors of a Binding's validation become a 500"),
    ("failed to allocate requested HealthCheck NodePort", "the allocator's error becomes a 500"),
];

/// The encodings in which the stored objects are listed.
const LIST_ENCODINGS: [&str; 3] =
    [TABLE, "application/yaml", "application/vnd.kubernetes.protobuf,application/json"];

/// How the API server handled a value.
pub(super) enum Admission {
    /// The request succeeded.
    Accepted,
    /// The request succeeded, but the response lacks the field.
    Dropped,
    /// The request failed with this client error.
    Rejected(String),
    /// The request failed with this unexpected server error.
    Failed(String),
}

/// The cases that share one namespace.
pub(super) struct CaseBatch<'a> {
    cluster: &'a mut DevCluster,
    namespace: String,
    /// The path of each stored object, and the patch that changes it.
    objects: Vec<(String, Value)>,
    pub(super) reads_history: bool,
    /// The result of each case that was started.
    pub(super) admissions: Vec<Admission>,
}

impl<'a> CaseBatch<'a> {
    /// Creates a batch. `number` must not have been used on this cluster before.
    pub(super) fn new(cluster: &'a mut DevCluster, number: u32) -> Self {
        let namespace = format!("batch-{number}");
        Self {
            cluster,
            namespace,
            objects: Vec::new(),
            reads_history: true,
            admissions: Vec::new(),
        }
    }

    /// Runs as many of the first cases as fit into a batch.
    ///
    /// *Errors*: the failure that one of the cases in `admissions` has caused.
    pub(super) async fn run(&mut self, cases: &[ExtremeCase<'_>]) -> Result<()> {
        let result = self.run_steps(cases).await;
        // The log explains a failed request better than the client can.
        self.cluster.check_process().and(result)
    }

    /// Sends each case as a dry run, which shows quickly whether the server accepts it.
    pub(super) async fn explain(&mut self, cases: &[ExtremeCase<'_>]) -> Result<()> {
        self.cluster.create_namespace(&self.namespace).await?;
        for case in cases {
            match self.write(case, true).await? {
                Admission::Rejected(reason) | Admission::Failed(reason) => {
                    println!("{}: {reason}", case.path.name());
                }
                // Go omits `false` fields from JSON, so a missing boolean does not count as
                // dropped.
                Admission::Dropped if case.path.field().shape != Shape::Bool => {
                    println!("{}: dropped", case.path.name());
                }
                Admission::Dropped | Admission::Accepted => {}
            }
        }
        Ok(())
    }

    async fn run_steps(&mut self, cases: &[ExtremeCase<'_>]) -> Result<()> {
        let began = Instant::now();
        self.cluster.create_namespace(&self.namespace).await?;
        for case in cases {
            let admission = self.write(case, false).await;
            self.admissions.push(Admission::Rejected("no response".to_owned()));
            let last = self.admissions.len() - 1;
            self.admissions[last] = admission?;
            if self.objects.len() >= OBJECTS_MAX {
                break;
            }
        }
        self.cluster.wait_until_idle().await?;
        self.list_objects().await?;
        for (path, patch) in &self.objects {
            self.send(&JsonRequest::patch(path, patch.clone())).await?;
        }
        let changed = Instant::now();
        self.cluster.check().await?;
        self.delete_objects().await?;
        self.cluster.wait_until_idle().await?;
        // A period that ends now would have to wait for the archive.
        if self.reads_history { self.read_history(began, changed).await } else { Ok(()) }
    }

    async fn read_history(&self, since: Instant, until: Instant) -> Result<()> {
        let [since, until] = [since, until].map(|time| time.elapsed().as_millis());
        let path = format!("{HISTORY}?objects=true&since={since}ms&until={until}ms");
        let response = self.cluster.client.send("GET", &path, &[], Bytes::new()).await?;
        ensure!(response.status.is_success(), "{} (in response to {path})", message(&response));
        Ok(())
    }

    async fn write(&mut self, case: &ExtremeCase<'_>, is_dry_run: bool) -> Result<Admission> {
        let (target, name) = (case.path.target, ObjectName::new(&self.namespace, case.number));
        let mut body = target.smallest_body();
        let pointer = case.path.insert_into(&mut body);
        name.substitute(&mut body);
        let mut parent_path = String::new();
        if let Some(parent) = target.create_parent(&body, &name) {
            let response = self.send(&parent).await?;
            let Some(path) = self.remember(&parent, &response) else {
                return Ok(Admission::Rejected(format!("its object: {}", message(&response))));
            };
            parent_path = path;
        }
        let value = body.pointer_mut(&pointer).expect("the example contains the field");
        case.value.apply(case.path, value);
        let mut request = target.write(body, &parent_path, &name);
        if is_dry_run {
            request.path += "?dryRun=All";
        }
        let response = request.send(&self.cluster.client).await?;
        if let Err(error) = check_status(&request.path, &response) {
            self.cluster.check_process()?;
            return Ok(Admission::Failed(error.to_string()));
        }
        if response.status.is_success() && !is_dry_run {
            if parent_path.is_empty() && target.resource.has_verb("get") {
                self.remember(&request, &response);
            }
            for companion in target.create_companions(&name) {
                let response = self.send(&companion).await?;
                self.remember(&companion, &response);
            }
        } else if !parent_path.is_empty() {
            // The parent object holds no extreme value, so delete it to free its place in the
            // batch.
            self.objects.pop();
            self.send(&JsonRequest::delete(&parent_path)).await?;
        }
        if !response.status.is_success() {
            return Ok(Admission::Rejected(message(&response)));
        }
        // Parsing may fail, because this parser's nesting limit is lower than the server's.
        let stored: Option<Value> = serde_json::from_slice(&response.body).ok();
        let is_dropped = |it: Value| it["kind"] != "Status" && it.pointer(&pointer).is_none();
        Ok(if stored.is_some_and(is_dropped) { Admission::Dropped } else { Admission::Accepted })
    }

    /// Records the object that a request has created, and returns its path.
    fn remember(&mut self, request: &JsonRequest, response: &ApiHttpResponse) -> Option<String> {
        if !response.status.is_success() {
            return None;
        }
        let stored: Option<Value> = serde_json::from_slice(&response.body).ok();
        let object = stored.as_ref().unwrap_or(&request.body);
        let name = object["metadata"]["name"].as_str()?;
        let escaped: String = name.bytes().map(escape).collect();
        let path = format!("{}/{escaped}", request.path);
        let change = json!({"annotations": {"changed": "true"}});
        let mut patch = json!({"metadata": change});
        if matches!(object["kind"].as_str(), Some("Deployment" | "StatefulSet" | "DaemonSet")) {
            // Changing the pod template starts a rollout.
            patch["spec"]["template"]["metadata"] = change;
        }
        self.objects.push((path.clone(), patch));
        Some(path)
    }

    async fn list_objects(&self) -> Result<()> {
        let collections = self.objects.iter().filter_map(|it| Some(it.0.rsplit_once('/')?.0));
        for collection in collections.collect::<BTreeSet<_>>() {
            for encoding in LIST_ENCODINGS {
                let headers = [("Accept", encoding)];
                let list = self.cluster.client.send("GET", collection, &headers, Bytes::new());
                check_status(&format!("{collection} as {encoding}"), &list.await?)?;
            }
        }
        Ok(())
    }

    async fn delete_objects(&self) -> Result<()> {
        for (path, _) in &self.objects {
            self.send(&JsonRequest::delete(path)).await?;
        }
        // A cluster-scoped object that a finalizer keeps could affect the next batches.
        for (path, _) in self.objects.iter().filter(|it| !it.0.contains(&self.namespace)) {
            self.send(&JsonRequest::patch(path, json!({"metadata": {"finalizers": null}}))).await?;
        }
        let namespace = format!("/api/v1/namespaces/{}", self.namespace);
        self.send(&JsonRequest::delete(&namespace)).await.map(drop)
    }

    /// Sends a request that may be rejected, but must not cause a server error.
    async fn send(&self, request: &JsonRequest) -> Result<ApiHttpResponse> {
        let response = request.send(&self.cluster.client).await?;
        check_status(&format!("{} {}", request.method, request.path), &response)?;
        Ok(response)
    }
}

fn check_status(request: &str, response: &ApiHttpResponse) -> Result<()> {
    if response.status.is_server_error() {
        let message = message(response);
        if !EXPECTED_SERVER_ERRORS.iter().any(|(text, _)| message.contains(text)) {
            bail!("{message} (in response to {request})");
        }
    }
    Ok(())
}

fn message(response: &ApiHttpResponse) -> String {
    let status: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let body = String::from_utf8_lossy(&response.body);
    format!("{}: {:.400}", response.status, status["message"].as_str().unwrap_or(&body))
}

fn escape(byte: u8) -> String {
    match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    }
}
