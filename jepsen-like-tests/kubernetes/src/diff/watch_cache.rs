//! Waits until a server's watch cache has the newest state of an object.
//!
//! Both servers start an update or a deletion from the cached object. If that is stale, they start
//! again and call the webhooks a second time, so the number of calls would depend on timing.
//!
//! Must not know: what is compared.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::StatusCode;
use serde_json::Value;

use crate::client::Client;
use crate::pause;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the cache and the store agree on the object that a request's target names, if any.
///
/// *Errors*: the server does not respond, or its cache stays behind.
pub(super) async fn await_object(client: &Client, target: &str) -> Result<()> {
    let Some(path) = object_in(target) else { return Ok(()) };
    let stored = read_version(client, &path).await?;
    // Some scenarios break the conversion webhook, so that the stored object cannot be read.
    if stored.0.is_server_error() {
        return Ok(());
    }
    let from_cache = format!("{path}?resourceVersion=0");
    pause::until(&format!("the watch cache has {path}"), TIMEOUT, async || {
        let both = tokio::try_join!(read_version(client, &from_cache), read_version(client, &path));
        let (cached, stored) = both.map_err(|error| format!("{error:#}"))?;
        (cached == stored).then_some(()).ok_or_else(|| format!("{cached:?}, not {stored:?}"))
    })
    .await
}

/// Returns the status of a GET and the resourceVersion in its response.
async fn read_version(client: &Client, target: &str) -> Result<(StatusCode, Value)> {
    let response = client.send("GET", target, &[], Bytes::new()).await?;
    let object: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    Ok((response.status, object["metadata"]["resourceVersion"].clone()))
}

/// Returns the path of the object without subresource and query, or `None` for a collection.
fn object_in(target: &str) -> Option<String> {
    let parts: Vec<&str> = target.split('?').next()?.split('/').collect();
    let after_version = if parts.get(1) == Some(&"api") { 3 } else { 4 };
    let length = match parts.get(after_version..)? {
        ["namespaces", _, "status" | "finalize"] => 2,
        ["namespaces", _, _, ..] => 4,
        _ => 2,
    };
    Some(parts.get(..after_version + length)?.join("/"))
}

#[cfg(test)]
mod tests {
    use super::object_in;

    #[test]
    fn a_target_names_its_object_unless_it_is_a_collection() {
        for (object, rest) in [
            ("/api/v1/namespaces/a", ""),
            ("/api/v1/namespaces/a", "/finalize"),
            ("/api/v1/namespaces/a/pods/p", "/eviction"),
            ("/apis/apps/v1/namespaces/a/deployments/d", "?dryRun=All"),
            ("/apis/w.test/v2/widgets/w", "/scale?fieldManager=m"),
        ] {
            assert_eq!(object_in(&format!("{object}{rest}")).as_deref(), Some(object));
        }
        for target in ["/api/v1/namespaces", "/api/v1/namespaces/a/pods?x=/y", "/version"] {
            assert_eq!(object_in(target), None, "{target}");
        }
    }
}
