//! Applies the objects of a server's manifest files, and repairs them when they drift.
//!
//! Invariants: no object is ever deleted; an object that cannot be applied does not hold up other
//! objects. Must not know: where the files are, or their syntax.

mod claims;
mod manifest;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::api::discovery::Metadata;
use controller_runtime::api::paths::version_path;
use controller_runtime::context::{Context, ContextOptions};
use controller_runtime::error::{ignore_not_found, message_of};
use controller_runtime::recorder::Severity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::Client;
use kube::api::{ApiResource, GroupVersionKind, Patch, PatchParams};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use claims::Claims;
pub use manifest::{Manifest, ManifestError};

/// The field manager, and the source of events. All servers share it, so that any of them can
/// remove a field that another one has set.
const MANAGER: &str = "engram-manifests";
/// How long a pass waits for the kinds of a new CustomResourceDefinition to be served.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(3);
const DEFINITION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The files of a server, by their names.
pub type ManifestFiles = BTreeMap<String, ManifestFile>;

/// The content of one file.
#[derive(Debug)]
pub enum ManifestFile {
    /// The file holds these objects.
    Objects(Vec<Manifest>),
    /// The file is being written.
    Changing,
    /// The file cannot be used, for this reason.
    Invalid(String),
}

impl ManifestFile {
    fn objects(&self) -> &[Manifest] {
        match self {
            Self::Objects(objects) => objects,
            Self::Changing | Self::Invalid(_) => &[],
        }
    }
}

/// Applies the manifests of one server.
pub struct ManifestApplier {
    context: Context,
    server: String,
    /// The objects as this process last wrote them, by the digest of their manifest.
    applied: HashMap<String, AppliedObject>,
    /// The resources of each API version that the current pass has looked up.
    resources: HashMap<String, Vec<APIResource>>,
    definition_deadline: Instant,
    problems: Vec<String>,
}

struct AppliedObject {
    api: Api<Metadata>,
    name: String,
    resource_version: Option<String>,
}

impl ManifestApplier {
    /// Creates the applier of the named server. It records events until `shutdown`.
    pub fn new(client: Client, server: &str, shutdown: CancellationToken) -> Self {
        Self {
            context: Context::new(client, ContextOptions::default(), shutdown),
            server: server.to_owned(),
            applied: HashMap::new(),
            resources: HashMap::new(),
            definition_deadline: Instant::now(),
            problems: Vec::new(),
        }
    }

    /// Makes one pass over the files, and returns its problems, each with the name of its file.
    /// `servers` names the cluster's servers. *Errors*: their claims cannot be read or written.
    pub async fn apply(
        &mut self,
        files: &ManifestFiles,
        servers: &[String],
    ) -> Result<Vec<String>, kube::Error> {
        // Order: a server publishes its claims before it applies them. Reading the objects first
        // therefore keeps another server's update from being mistaken for drift.
        let mut unchanged = self.take_unchanged().await;
        let claims = Claims::exchange(&self.context.client, &self.server, servers, files).await?;
        self.resources.clear();
        let (mut problems, mut manifests) = (Vec::new(), Vec::new());
        for (name, file) in files {
            manifests.extend(file.objects().iter().map(|manifest| (name, manifest)));
            if let ManifestFile::Invalid(reason) = file {
                problems.push(("ManifestInvalid", format!("{name}: {reason}")));
            }
        }
        manifests.sort_by_key(|(_, manifest)| manifest.rank());
        for (file, manifest) in manifests {
            let known = unchanged.remove(&manifest.digest);
            if let Err((reason, cause)) = self.apply_object(manifest, &claims, known).await {
                problems.push((reason, format!("{file}: {manifest}: {cause}")));
            }
        }
        for (reason, problem) in problems.iter().filter(|it| !self.problems.contains(&it.1)) {
            tracing::warn!(reason, detail = problem, "a manifest is not applied");
            let (recorder, subject) =
                (self.context.recorder(MANAGER), claims::reference(&self.server));
            recorder.record(subject, Severity::Warning, reason, problem.clone());
        }
        self.problems = problems.into_iter().map(|(_, problem)| problem).collect();
        Ok(self.problems.clone())
    }

    /// Returns the applied objects that nobody has written since.
    async fn take_unchanged(&mut self) -> HashMap<String, AppliedObject> {
        let mut unchanged = HashMap::new();
        for (digest, object) in std::mem::take(&mut self.applied) {
            let current = object.api.get(&object.name).await;
            if current.is_ok_and(|it| it.metadata.resource_version == object.resource_version) {
                unchanged.insert(digest, object);
            }
        }
        unchanged
    }

    /// Applies one object. *Errors*: the reason and the message for an event.
    async fn apply_object(
        &mut self,
        manifest: &Manifest,
        claims: &Claims,
        unchanged: Option<AppliedObject>,
    ) -> Result<(), (&'static str, String)> {
        let failed = |cause: String| ("ManifestFailed", cause);
        let resource = self.find_resource(manifest).await.map_err(failed)?;
        if let Some(source) = claims.find_overriding(manifest, resource.namespaced) {
            return Err((
                "ManifestOverridden",
                format!("the version in {source} takes precedence"),
            ));
        }
        let object = match unchanged {
            Some(object) => object,
            None => self.write(manifest, &resource).await.map_err(|it| failed(message_of(&it)))?,
        };
        self.applied.insert(manifest.digest.clone(), object);
        Ok(())
    }

    async fn write(
        &mut self,
        manifest: &Manifest,
        resource: &APIResource,
    ) -> Result<AppliedObject, kube::Error> {
        let (group, version) = manifest.group_version();
        let kind = GroupVersionKind::gvk(group, version, &manifest.kind);
        let kind = ApiResource::from_gvk_with_plural(&kind, &resource.name);
        let namespace = if resource.namespaced { manifest.namespace.as_str() } else { "" };
        let api = Api::<Metadata>::namespaced_with(self.context.client.clone(), namespace, &kind);
        let params = PatchParams::apply(MANAGER).force().validation_strict();
        let name = manifest.name.clone();
        let stored = api.patch(&name, &params, &Patch::Apply(manifest.object.clone())).await?;
        if manifest.kind == "CustomResourceDefinition" {
            self.definition_deadline = Instant::now() + DEFINITION_TIMEOUT;
        }
        Ok(AppliedObject { api, name, resource_version: stored.metadata.resource_version })
    }

    async fn find_resource(&mut self, manifest: &Manifest) -> Result<APIResource, String> {
        let Manifest { api_version, kind, .. } = manifest;
        let path = version_path(api_version).map_err(|error| error.to_string())?;
        loop {
            if !self.resources.contains_key(api_version) {
                let client = &self.context.client;
                let list = match path.strip_prefix("/apis/") {
                    Some(version) => client.list_api_group_resources(version).await,
                    None => client.list_core_api_resources(path.trim_start_matches("/api/")).await,
                };
                let list = ignore_not_found(list).map_err(|error| message_of(&error))?;
                self.resources.insert(api_version.clone(), list.unwrap_or_default().resources);
            }
            let mut resources = self.resources[api_version].iter();
            if let Some(found) = resources.find(|it| it.kind == *kind && !it.name.contains('/')) {
                return Ok(found.clone());
            }
            if Instant::now() >= self.definition_deadline {
                return Err(format!("no matches for kind {kind:?} in version {api_version:?}"));
            }
            self.resources.remove(api_version);
            tokio::time::sleep(DEFINITION_POLL_INTERVAL).await;
        }
    }
}
