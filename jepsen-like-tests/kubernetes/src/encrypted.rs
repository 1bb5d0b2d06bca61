//! Tests encryption at rest: with the same configuration file, each API server must decrypt the
//! objects that the other stored.
//!
//! Must not know: how either server encrypts.

mod kms;
mod plugin;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster::etcdctl;
use crate::process::{Programs, free_ports};
use crate::sides::{Api, Side, Store, start_store_member};

/// The encryption providers to test.
pub const PROVIDERS: [&str; 4] = ["aesgcm", "aescbc", "secretbox", "kms"];
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Makes each server write a Secret and read the other server's Secret.
pub async fn run(programs: &Programs, folder: &Path, provider: &str) -> Result<String> {
    if provider == "kms" {
        return kms::run(programs, folder).await;
    }
    let file = folder.join("encryption.yaml");
    let key = json!({"name": "k1", "secret": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="});
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{provider: {"keys": [key]}}]}],
    });
    std::fs::write(&file, configuration.to_string())?;
    let flag = format!("--encryption-provider-config={}", file.display());
    let ports = free_ports(2)?;
    let _store = start_store_member(programs, folder, Store::Engram, &[(ports[0], ports[1])], 0)?;
    let endpoint = format!("http://127.0.0.1:{}", ports[0]);
    let start = async |name, api| {
        Side::join(programs, folder, name, api, Vec::new(), &endpoint, &[&flag]).await
    };
    let sides = [start("engram", Api::Engram).await?, start("upstream", Api::Upstream).await?];
    for side in &sides {
        let secret = json!({"metadata": {"name": side.name}, "stringData": {"password": "open"}});
        let headers = [("Content-Type", "application/json")];
        let body = Bytes::from(secret.to_string());
        let response = side.client.send("POST", SECRETS, &headers, body).await?;
        ensure!(response.status == 201, "{}: {response:?}", side.name);
        let path = format!("/registry/secrets/default/{}", side.name);
        let get = ["get", &path, "--print-value-only", "--endpoints", &endpoint];
        let stored = etcdctl(programs, &get).await?;
        let mark = format!("k8s:enc:{provider}:v1:k1:");
        ensure!(stored.starts_with(&mark), "{} did not encrypt its Secret: {stored}", side.name);
    }
    for (side, other) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
        let path = format!("{SECRETS}/{}", other.name);
        let response = side.client.send("GET", &path, &[], Bytes::new()).await?;
        let secret: Value = serde_json::from_slice(&response.body).context("a Secret")?;
        ensure!(secret["data"]["password"] == "b3Blbg==", "{}: {secret}", side.name);
    }
    Ok("each server decrypts the other's Secret".to_owned())
}
