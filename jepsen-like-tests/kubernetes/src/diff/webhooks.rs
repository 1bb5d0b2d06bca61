//! The webhook steps of a conversation: how webhooks are configured, how they respond, and which
//! requests they receive.
//!
//! Invariant: a configuration is in effect on both sides before the next request is sent.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use serde_json::{Value, json};

use super::compare::compare;
use super::conversation::Conversation;
use super::mask::mask;
use super::report::Difference;
use super::steps::{JSON, Request, Scenario};
use crate::client::Client;
use crate::pause;
use crate::sides::{TOKEN, WORKER_TOKEN};
use crate::webhook_server::Reply;

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
/// The target of the dry-run creates that probe whether a webhook configuration is in effect.
const PROBES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases?dryRun=All";
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A scenario step that involves webhooks or admission policies.
#[derive(Debug, Clone)]
pub enum WebhookAct {
    /// Sets the reply of the webhook at a path for all later requests.
    SetReply(String, Reply),
    /// Configures one webhook, served at the path of its name. The fields are the resource, the
    /// name, and the overrides of the default configuration.
    Configure(String, String, Value),
    /// Deletes a webhook configuration, given by resource and name.
    Unconfigure(String, String),
    /// Compares the requests that the webhooks have received since the last comparison.
    CompareRequests,
    /// Makes the webhook at this path patch this object through the API before it responds.
    CallBack(String, String),
    /// Waits until all policies and bindings that were written are in force.
    AwaitPolicies,
    /// Waits until the policy of this name allows a ConfigMap.
    AwaitAllowed(String),
    /// The requests that follow carry this token.
    ActAs(&'static str),
}

/// Returns the scenarios that involve webhooks.
///
/// *Errors*: the file does not parse.
pub fn all() -> Result<Vec<Scenario>> {
    let mut all = super::topics::parse(include_str!("webhooks.txt")).context("webhooks.txt")?;
    all.extend(super::topics::parse(include_str!("conversions.txt")).context("conversions.txt")?);
    Ok(all)
}

/// Returns the collection path of an `admissionregistration.k8s.io` resource.
#[must_use]
pub fn path_of(resource: &str) -> String {
    format!("{GROUP}/{resource}")
}

/// Parses a scenario line as a webhook step. Returns `None` for any other line.
pub(super) fn act(line: &str) -> Result<Option<WebhookAct>> {
    let words: Vec<&str> = line.splitn(4, ' ').collect();
    Ok(Some(match words.as_slice() {
        ["asked"] => WebhookAct::CompareRequests,
        ["settle"] => WebhookAct::AwaitPolicies,
        ["settle", name] => WebhookAct::AwaitAllowed((*name).to_owned()),
        ["user", "worker"] => WebhookAct::ActAs(WORKER_TOKEN),
        ["user", "admin"] => WebhookAct::ActAs(TOKEN),
        ["answer", path, "patching", object] => {
            WebhookAct::CallBack((*path).to_owned(), (*object).to_owned())
        }
        ["answer", path, "hang"] => WebhookAct::SetReply((*path).to_owned(), Reply::Hang),
        ["answer", path, code, text] if code.parse::<u16>().is_ok() => {
            let (media, body) = text.split_once(' ').unwrap_or((text, ""));
            let reply = Reply::Raw(code.parse()?, media.to_owned(), body.to_owned());
            WebhookAct::SetReply((*path).to_owned(), reply)
        }
        ["answer", path, ..] => {
            let response = line.splitn(3, ' ').nth(2).context("no response")?;
            let response = Reply::Response(serde_json::from_str(response)?);
            WebhookAct::SetReply((*path).to_owned(), response)
        }
        ["configure", kind, name, overrides] => {
            let overrides = serde_json::from_str(overrides)?;
            WebhookAct::Configure(resource(kind)?, (*name).to_owned(), overrides)
        }
        ["forget", kind, name] => WebhookAct::Unconfigure(resource(kind)?, (*name).to_owned()),
        _ => return Ok(None),
    }))
}

fn resource(kind: &str) -> Result<String> {
    match kind {
        "mutating" | "validating" => Ok(format!("{kind}webhookconfigurations")),
        other => bail!("{other} is not a kind of webhook"),
    }
}

impl Conversation<'_> {
    pub(super) async fn webhooks(&mut self, scenario: &str, act: &WebhookAct) -> Result<()> {
        match act {
            WebhookAct::SetReply(path, reply) => {
                for side in &self.sides {
                    side.webhooks()?.set_reply(path, reply.clone());
                }
                Ok(())
            }
            WebhookAct::Configure(resource, name, overrides) => {
                let body = configuration(name, overrides).to_string();
                self.request(scenario, "POST", path_of(resource), body).await?;
                self.wait_for_configuration(name, true).await
            }
            WebhookAct::Unconfigure(resource, name) => {
                let path = format!("{GROUP}/{resource}/{name}");
                self.request(scenario, "DELETE", path, String::new()).await?;
                self.wait_for_configuration(name, false).await
            }
            WebhookAct::CompareRequests => self.compare_webhook_requests(scenario),
            WebhookAct::CallBack(path, object) => self.sides.iter().try_for_each(|side| {
                side.webhooks()?
                    .set_reply(path, Reply::CallBack(side.client.port(), object.clone()));
                Ok(())
            }),
            WebhookAct::AwaitPolicies => self.await_policies(scenario).await,
            WebhookAct::AwaitAllowed(name) => self.await_status(name, 201).await,
            WebhookAct::ActAs(token) => self.sides.iter_mut().try_for_each(|side| {
                side.other_user = Some(Client::new(side.client.port(), token)?);
                Ok(())
            }),
        }
    }

    async fn request(
        &mut self,
        scenario: &str,
        method: &'static str,
        target: String,
        body: String,
    ) -> Result<()> {
        let content_type = if body.is_empty() { "" } else { JSON };
        let body = Bytes::from(body);
        let request = Request { method, target, accept: JSON, content_type, body };
        self.send_and_compare(scenario, &request).await
    }

    /// Waits until a webhook configuration is in effect on both sides, or has been removed from
    /// both.
    async fn wait_for_configuration(&self, name: &str, is_there: bool) -> Result<()> {
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"generateName": "probe-"}});
        let probe = format!("/known/{name}?");
        for side in &self.sides {
            let what = format!("a webhook configuration {name} counts: {is_there}");
            let known = pause::until(&what, WAIT_TIMEOUT, async || {
                let body = Bytes::from(lease.to_string());
                let headers = [("Content-Type", JSON), ("Accept", JSON)];
                let sent = side.client.send("POST", PROBES, &headers, body).await;
                sent.map_err(|error| format!("{error:#}"))?;
                let webhooks = side.webhooks().map_err(|error| error.to_string())?;
                let sent =
                    webhooks.take_requests().iter().any(|(path, _)| path.starts_with(&probe));
                if sent == is_there { Ok(()) } else { Err("not yet".to_owned()) }
            });
            known.await?;
        }
        Ok(())
    }

    fn compare_webhook_requests(&mut self, scenario: &str) -> Result<()> {
        let mut views = Vec::new();
        for side in &self.sides {
            let reviews = side.webhooks()?.take_requests();
            let view = reviews.into_iter().map(|(path, review)| {
                let mut view = json!({"target": path, "review": review});
                mask(&mut view, &side.memory);
                view
            });
            views.push(json!({"requests": view.collect::<Vec<_>>()}));
        }
        self.events += views[0]["requests"].as_array().map_or(0, Vec::len) as u64;
        for place in compare(&views[0], &views[1]) {
            let request = "the requests to webhooks".to_owned();
            self.report.add(Difference::new(scenario, "WEBHOOK".to_owned(), request, place));
        }
        Ok(())
    }
}

/// A configuration with one webhook, plus a probe webhook that shows when it is in effect.
fn configuration(name: &str, overrides: &Value) -> Value {
    let webhook = |name: &str, path: &str, rules: Value| {
        json!({
            "name": name,
            "clientConfig": {"url": format!("{{{{webhooks}}}}{path}"), "caBundle": "{{ca}}"},
            "rules": rules, "admissionReviewVersions": ["v1"], "sideEffects": "None",
        })
    };
    let rule = |operation: &str, group: &str, resource: &str| {
        json!([{"operations": [operation], "apiGroups": [group], "apiVersions": ["v1"],
            "resources": [resource]}])
    };
    let own = format!("{name}.example.com");
    let mut own = webhook(&own, &format!("/{name}"), rule("*", "", "configmaps"));
    for (field, value) in overrides.as_object().into_iter().flatten() {
        own[field] = value.clone();
    }
    let probe = rule("CREATE", "coordination.k8s.io", "leases");
    let probe = webhook("known.example.com", &format!("/known/{name}"), probe);
    json!({"metadata": {"name": name}, "webhooks": [own, probe]})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_webhook_scenario_files_parse() {
        let scenarios = all().expect("part of this crate");
        assert!(scenarios.len() >= 10);
        assert!(act("GET /a").expect("no line about webhooks").is_none());
        assert!(act("configure other a {}").is_err());
    }
}
