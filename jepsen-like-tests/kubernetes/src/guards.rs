//! Requests from restricted users that admission and authorization must allow or reject.
//!
//! `guards.txt` states the expected status and message of each request. `make test` checks Engram
//! against that table, and `engram-kubernetes front-end` also checks kube-apiserver against it.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::KeyPair;
use serde_json::Value;

use crate::client::Client;
use crate::pause;

/// The flags that the API server needs for the table.
pub const FLAGS: [&str; 3] = [
    "--authorization-mode=Node,RBAC",
    "--enable-admission-plugins=NodeRestriction",
    "--disable-admission-plugins=PodGroupProtection",
];
/// How long the server's caches may take to see an earlier request.
const CACHE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends all requests of the table. `admin` must be in `system:masters`.
///
/// *Errors*: lists each request with an unexpected response.
pub async fn check(admin: &Client) -> Result<()> {
    let table = include_str!("guards.txt").replace("\n  ", " ");
    let mut failures = Vec::new();
    for row in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let timeout = if failures.is_empty() { CACHE_TIMEOUT } else { CACHE_TIMEOUT / 15 };
        if let Err(error) = check_row(admin, row, timeout).await {
            failures.push(format!("{row}\n    {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{} requests failed:\n{}", failures.len(), failures.join("\n"));
    Ok(())
}

/// Repeats a request while it fails with an unexpected error, because a cache may be behind.
async fn check_row(admin: &Client, row: &str, timeout: Duration) -> Result<()> {
    let (request, expected) = row.split_once(" => ").context("the row has no `=>`")?;
    let (expected_code, expected_text) = expected.split_once(' ').unwrap_or((expected, ""));
    let mut words = request.splitn(4, ' ');
    let [user, method, path, body] = [(); 4].map(|()| words.next().unwrap_or_default());
    let body = with_signing_request(body)?;
    let outcome = pause::until("the expected response", timeout, async || {
        let response = send(admin, user, method, path, &body).await;
        let (code, text) = response.map_err(|error| format!("{error:#}"))?;
        let seen = format!("got {code} {text:.600}");
        match code.to_string() == expected_code && text.contains(expected_text) {
            true => Ok(Ok(())),
            false if code < 400 => Ok(Err(seen)),
            false => Err(seen),
        }
    });
    outcome.await?.map_err(anyhow::Error::msg)
}

/// Sends a request as a user, who is written as in `guards.txt`.
///
/// Returns the status code, and the message of an error or else the body with sorted keys.
pub async fn send(
    admin: &Client,
    user: &str,
    method: &str,
    path: &str,
    body: &str,
) -> Result<(u16, String)> {
    let content_type = match method {
        "PATCH" => "application/strategic-merge-patch+json",
        _ => "application/json",
    };
    let mut headers = vec![("Content-Type", content_type)];
    let (user, node) = user.split_once('@').map_or((user, None), |it| (it.0, Some(it.1)));
    headers.extend((user != "admin").then_some(("Impersonate-User", user)));
    headers
        .extend(user.starts_with("system:node:").then_some(("Impersonate-Group", "system:nodes")));
    let node_header = "Impersonate-Extra-authentication.kubernetes.io%2fnode-name";
    headers.extend(node.map(|node| (node_header, node)));
    let response = admin.send(method, path, &headers, body.to_owned().into()).await?;
    let mut object: Value = serde_json::from_slice(&response.body)?;
    object.sort_all_objects();
    let text = object["message"].as_str().map_or_else(|| object.to_string(), str::to_owned);
    Ok((response.status.as_u16(), text))
}

/// Replaces `{{csr:NAME}}` with a signing request for that node.
fn with_signing_request(body: &str) -> Result<String> {
    let Some((before, rest)) = body.split_once("{{csr:") else { return Ok(body.to_owned()) };
    let (node, after) = rest.split_once("}}").context("the placeholder does not end")?;
    Ok(format!("{before}{}{after}", signing_request(node)?))
}

/// Returns a signing request for a node's client certificate, encoded for `spec.request`.
pub fn signing_request(node: &str) -> Result<String> {
    let user = format!("system:node:{node}");
    let request = rig::x509::signing_request(
        "system:nodes",
        &user,
        &[],
        &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    );
    Ok(STANDARD.encode(request))
}
