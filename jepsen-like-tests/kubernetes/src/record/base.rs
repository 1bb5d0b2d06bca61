//! The object that recorded cases change, and the requests that create and update it.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::changes::changed;
use super::responses::body;
use super::user::{CaseUser, JSON};
use crate::client::{ApiHttpResponse, Client};
use crate::pause;

/// How long a kind may take to appear in discovery after its definition was created.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How often an update is repeated because a controller of the server changed the object.
const CONFLICTS_MAX: usize = 5;

/// The base object that cases modify, and its API path.
#[derive(Debug, Clone)]
pub(super) struct Base {
    pub(super) version: String,
    pub(super) kind: String,
    folder: String,
    name: String,
    object: Value,
    /// The stored object. It is created only when a case first updates it, so that earlier create
    /// cases can use its name.
    stored: Option<Value>,
}

impl Base {
    /// Parses a `base` line and its object. `paths` caches the results of discovery.
    pub(super) async fn read(
        client: &Client,
        paths: &mut HashMap<String, String>,
        line: &str,
        object: &str,
    ) -> Result<Self> {
        let [version, kind, scope] = line.split(' ').collect::<Vec<_>>()[..] else {
            bail!("{line:?} is not a version, kind and scope");
        };
        let object: Value = serde_json::from_str(object).context("the object of a base")?;
        if !paths.contains_key(line) {
            let find = async || path(client, version, kind, scope).await.map_err(|e| e.to_string());
            paths.insert(line.to_owned(), pause::until(line, DISCOVERY_TIMEOUT, find).await?);
        }
        let folder = paths[line].clone();
        let name = object["metadata"]["name"].as_str().context("a base has a name")?.to_owned();
        let (version, kind) = (version.to_owned(), kind.to_owned());
        Ok(Self { version, kind, folder, name, object, stored: None })
    }

    pub(super) async fn stored(&mut self, client: &Client) -> Result<&Value> {
        if self.stored.is_none() {
            let made = send_json(client, "POST", &self.folder, Some(&self.object)).await?;
            let reply = String::from_utf8_lossy(&made.body);
            ensure!(made.status.is_success(), "{} was not created: {reply}", self.kind);
            self.stored = Some(match self.kind.as_str() {
                "CustomResourceDefinition" => self.wait_until_established(client).await?,
                _ => body(&made)?,
            });
        }
        self.stored.as_ref().context("it was just created")
    }

    /// Returns a stored definition once the server has established it, or has declined to.
    async fn wait_until_established(&self, client: &Client) -> Result<Value> {
        let path = format!("{}/{}", self.folder, self.name);
        let poll = async || {
            let response = send_json(client, "GET", &path, None).await;
            let object = response.and_then(|it| body(&it)).map_err(|error| error.to_string())?;
            let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            let is_decided =
                conditions.any(|it| it["type"] == "Established" && it["reason"] != "Installing");
            if is_decided { Ok(object) } else { Err(object["status"].to_string()) }
        };
        pause::until(&path, DISCOVERY_TIMEOUT, poll).await
    }

    /// Applies changes to the stored object, including its status.
    pub(super) async fn give(&mut self, client: &Client, changes: &str) -> Result<()> {
        for part in ["", "/status"] {
            let response = self.update(client, &CaseUser::default(), part, changes).await?;
            if response.status == 404 && !part.is_empty() {
                break;
            }
            let reply = String::from_utf8_lossy(&response.body);
            ensure!(response.status.is_success(), "given {changes}: {reply}");
            self.stored = Some(body(&response)?);
        }
        Ok(())
    }

    /// Replaces the stored object with a changed copy. `suffix` is a subresource, a query or both.
    async fn update(
        &mut self,
        client: &Client,
        user: &CaseUser,
        suffix: &str,
        changes: &str,
    ) -> Result<ApiHttpResponse> {
        let own = format!("{}/{}", self.folder, self.name);
        let mut conflicts = 0;
        loop {
            let object = changed(self.stored(client).await?, changes)?;
            let response =
                user.send(client, "PUT", &(own.clone() + suffix), JSON, object.to_string()).await?;
            if response.status != 409 || conflicts == CONFLICTS_MAX {
                return Ok(response);
            }
            conflicts += 1;
            self.stored = Some(body(&send_json(client, "GET", &own, None).await?)?);
        }
    }

    /// Sends a case as a dry run.
    pub(super) async fn send_case(
        &mut self,
        client: &Client,
        user: &CaseUser,
        verb: &str,
        changes: &str,
    ) -> Result<ApiHttpResponse> {
        match verb {
            "create" | "show" => {
                let path = format!("{}?dryRun=All", self.folder);
                user.send(client, "POST", &path, JSON, changed(&self.object, changes)?.to_string())
                    .await
            }
            "update" => self.update(client, user, "?dryRun=All", changes).await,
            "status" | "resize" | "ephemeralcontainers" | "approval" | "finalize" => {
                self.update(client, user, &format!("/{verb}?dryRun=All"), changes).await
            }
            other => bail!("{other:?} is not a verb"),
        }
    }

    /// Stores a changed copy of the object, including its status.
    pub(super) async fn add(&self, client: &Client, changes: &str) -> Result<()> {
        let object = changed(&self.object, changes)?;
        let name = object["metadata"]["name"].as_str().context("a copy has a name")?.to_owned();
        let status = object.get("status").map(|status| format!("status={status}"));
        let mut copy = Self { name, object, stored: None, ..self.clone() };
        copy.stored(client).await?;
        match status {
            Some(status) => copy.give(client, &status).await,
            None => Ok(()),
        }
    }

    /// Selects the namespace of later requests. An object in the previous namespace stays there.
    pub(super) fn set_namespace(&mut self, namespace: &str) {
        if let Some((root, rest)) = self.folder.split_once("/namespaces/")
            && let Some((_, plural)) = rest.split_once('/')
        {
            self.folder = format!("{root}/namespaces/{namespace}/{plural}");
            self.stored = None;
        }
    }

    pub(super) async fn remove(self, client: &Client) -> Result<()> {
        if self.stored.is_none() {
            return Ok(());
        }
        let path = format!("{}/{}?gracePeriodSeconds=0", self.folder, self.name);
        // A namespace or an object with a finalizer stays: no controller runs to finish deletion.
        send_json(client, "DELETE", &path, None).await.map(drop)
    }
}

/// Returns the collection path of a kind, using discovery.
async fn path(client: &Client, version: &str, kind: &str, scope: &str) -> Result<String> {
    let root = if version.contains('/') { "/apis" } else { "/api" };
    let list = body(&send_json(client, "GET", &format!("{root}/{version}"), None).await?)?;
    let resources = list["resources"].as_array().into_iter().flatten();
    let plural = resources
        .filter(|resource| resource["kind"] == kind)
        .filter_map(|resource| resource["name"].as_str())
        .find(|name| !name.contains('/'))
        .with_context(|| format!("the server has no {kind} in {version}"))?;
    let namespace = if scope == "namespaced" { "/namespaces/default" } else { "" };
    Ok(format!("{root}/{version}{namespace}/{plural}"))
}

/// Sends a request as the administrator.
pub(super) async fn send_json(
    client: &Client,
    method: &str,
    path: &str,
    object: Option<&Value>,
) -> Result<ApiHttpResponse> {
    let text = object.map(Value::to_string).unwrap_or_default();
    CaseUser::default().send(client, method, path, JSON, text).await
}
