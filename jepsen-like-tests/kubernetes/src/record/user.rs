//! The user who sends recorded cases.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::changes::changed;
use super::fixtures::CaseFixtures;
use crate::client::{ApiHttpResponse, Client};

pub(super) const JSON: &str = "application/json";

/// An impersonated user, or a client with its own credentials. The default is the administrator.
#[derive(Debug, Default)]
pub(super) struct CaseUser {
    name: String,
    uid: String,
    groups: Vec<String>,
    extra: BTreeMap<String, Vec<String>>,
    /// The client that replaces the administrator's.
    client: Option<Client>,
    headers: Vec<(String, String)>,
}

impl CaseUser {
    /// Parses the rest of an `as` line.
    pub(super) fn parse(line: &str) -> Result<Self> {
        let mut words = line.split_whitespace();
        let mut user =
            Self { name: words.next().unwrap_or_default().to_owned(), ..Self::default() };
        for word in words {
            match word.splitn(3, '=').collect::<Vec<_>>()[..] {
                ["group", group] => user.groups.push(group.to_owned()),
                ["uid", uid] => uid.clone_into(&mut user.uid),
                ["extra", key, value] => {
                    user.extra.entry(key.to_owned()).or_default().push(value.to_owned())
                }
                _ => bail!("{word:?} is not a group, UID or extra"),
            }
        }
        Ok(user)
    }

    /// Parses the rest of a `with` line.
    pub(super) fn with_credentials(
        line: &str,
        port: u16,
        fixtures: &mut CaseFixtures,
    ) -> Result<Self> {
        let mut client = Client::new(port, "")?;
        let mut headers = Vec::new();
        for part in line.split(" ; ").filter(|part| !part.is_empty()) {
            if let Some(description) = part.strip_prefix("certificate ") {
                let pair = fixtures.issue_certificate(description)?;
                client = Client::with_certificate(
                    port,
                    pair.certificate.as_bytes(),
                    pair.key.as_bytes(),
                )?;
            } else {
                let (name, value) = part.split_once(':').context("a header has no colon")?;
                headers.push((name.to_owned(), value.trim().to_owned()));
            }
        }
        Ok(Self { client: Some(client), headers, ..Self::default() })
    }

    pub(super) async fn send(
        &self,
        client: &Client,
        method: &str,
        path: &str,
        content_type: &str,
        body: String,
    ) -> Result<ApiHttpResponse> {
        let extra_name = |key: &String| format!("Impersonate-Extra-{}", key.replace('/', "%2F"));
        let extra_names: Vec<String> = self.extra.keys().map(extra_name).collect();
        let mut headers = vec![
            ("Content-Type", content_type),
            ("Accept", JSON),
            ("Impersonate-User", self.name.as_str()),
            ("Impersonate-Uid", self.uid.as_str()),
        ];
        headers.retain(|(_, value)| !value.is_empty());
        headers.extend(self.groups.iter().map(|group| ("Impersonate-Group", group.as_str())));
        for (name, values) in extra_names.iter().zip(self.extra.values()) {
            headers.extend(values.iter().map(|value| (name.as_str(), value.as_str())));
        }
        headers.extend(self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        self.client.as_ref().unwrap_or(client).send(method, path, &headers, body.into()).await
    }

    /// Returns the SubjectAccessReview for the rest of a `can` line.
    pub(super) fn access_review(&self, line: &str) -> Result<Value> {
        let mut words = line.splitn(4, ' ');
        let (verb, resource) = words.next().zip(words.next()).context("the resource is missing")?;
        let mut spec =
            json!({"user": self.name, "uid": self.uid, "groups": self.groups, "extra": self.extra});
        if resource.starts_with('/') {
            spec["nonResourceAttributes"] = json!({"verb": verb, "path": resource});
        } else {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
            let name = words.next().unwrap_or_default();
            let (namespace, name) = name.split_once('/').unwrap_or(("", name));
            let attributes = json!({
                "verb": verb, "group": group, "resource": resource, "subresource": subresource,
                "namespace": namespace, "name": name,
            });
            spec["resourceAttributes"] = changed(&attributes, words.next().unwrap_or_default())?;
        }
        Ok(json!({"spec": spec}))
    }
}
