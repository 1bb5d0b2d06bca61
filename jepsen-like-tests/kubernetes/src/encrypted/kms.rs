//! Runs both API servers on one store with one KMS plugin. Covers reading each other's Secrets, key
//! rotation, an unhealthy plugin, and removal of the provider from the configuration.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use super::SECRETS;
use super::plugin::KmsPlugin;
use crate::cluster::etcdctl;
use crate::diff::steps::{JSON, MERGE};
use crate::pause;
use crate::process::{Programs, free_ports};
use crate::sides::{Api, Side, Store, start_api, start_store_member};

const TIMEOUT: Duration = Duration::from_secs(90);
const SECRETS_PER_SERVER: usize = 10;

pub(super) async fn run(programs: &Programs, folder: &Path) -> Result<String> {
    let (plugin, socket) = (Arc::<KmsPlugin>::default(), folder.join("kms.sock"));
    let serving = plugin.serve(&socket)?;
    let (file, address) = (folder.join("encryption.yaml"), format!("unix://{}", socket.display()));
    configure(&file, &json!({"kms": {"apiVersion": "v2", "name": "vault", "endpoint": address}}))?;
    let flag = format!("--encryption-provider-config={}", file.display());
    let flags = [&flag, "--encryption-provider-config-automatic-reload"];
    let ports = free_ports(2)?;
    let _store = start_store_member(programs, folder, Store::Engram, &[(ports[0], ports[1])], 0)?;
    let endpoint = format!("http://127.0.0.1:{}", ports[0]);
    let start = async |name, api| {
        Side::join(programs, folder, name, api, Vec::new(), &endpoint, &flags).await
    };
    let (engram, upstream) =
        (start("engram", Api::Engram).await?, start("upstream", Api::Upstream).await?);
    for number in 0..SECRETS_PER_SERVER {
        write_and_read_secret(&engram, &upstream, number).await?;
        write_and_read_secret(&upstream, &engram, number).await?;
    }
    let calls = plugin.cipher_calls.load(SeqCst);
    ensure!(calls < SECRETS_PER_SERVER, "the plugin was called {calls} times");

    // The plugin restarts with a new key, and is unhealthy at first.
    drop(serving);
    std::fs::remove_file(&socket)?;
    write_and_read_secret(&engram, &upstream, SECRETS_PER_SERVER).await?;
    plugin.key.store(1, SeqCst);
    plugin.is_unhealthy.store(true, SeqCst);
    let _serving = plugin.serve(&socket)?;
    await_code(&engram, "/readyz/kms-providers", 500).await?;
    await_code(&engram, "/livez", 200).await?;
    plugin.is_unhealthy.store(false, SeqCst);
    await_code(&engram, "/readyz", 200).await?;
    let first = format!("{SECRETS}/engram-0");
    engram.client.send("PATCH", &first, &[("Content-Type", MERGE)], Bytes::from("{}")).await?;
    let stored = ["get", "/registry/secrets/default/engram-0", "--endpoints", &endpoint];
    let stored = etcdctl(programs, &stored).await?;
    ensure!(stored.contains("k8s:enc:kms:v2:vault:") && stored.contains("key-1"), "{stored}");
    await_code(&upstream, &first, 200).await?;

    configure(&file, &json!({"identity": {}}))?;
    await_code(&engram, &first, 500).await?;
    let mut responses = Vec::new();
    for (mut side, api) in [(upstream, Api::Upstream), (engram, Api::Engram)] {
        // The restarted server never becomes ready, because it cannot fill its cache of Secrets.
        side.processes.clear();
        side.processes.push(start_api(programs, &side.folder, api, &endpoint, side.port, &flags)?);
        await_code(&side, &first, 500).await?;
        let paths = [first.clone(), format!("{SECRETS}?limit=2")];
        await_code(&side, SECRETS, 429).await?;
        for path in paths {
            responses.push(get(&side, &path).await?.to_string());
        }
    }
    let (from_upstream, from_engram) = responses.split_at(responses.len() / 2);
    ensure!(
        from_upstream == from_engram,
        "without the key: upstream {from_upstream:#?}, Engram {from_engram:#?}"
    );
    Ok(format!("each server decrypts the other's Secrets, with {calls} calls of the plugin"))
}

fn configure(file: &Path, provider: &Value) -> Result<()> {
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [provider]}],
    });
    Ok(std::fs::write(file, configuration.to_string())?)
}

/// One server writes a Secret, and the other reads it.
async fn write_and_read_secret(writer: &Side, reader: &Side, number: usize) -> Result<()> {
    let name = format!("{}-{number}", writer.name);
    let secret = json!({"metadata": {"name": name}, "stringData": {"password": "open"}});
    let body = Bytes::from(secret.to_string());
    let response = writer.client.send("POST", SECRETS, &[("Content-Type", JSON)], body).await?;
    ensure!(response.status == 201, "{}: {response:?}", writer.name);
    let read = get(reader, &format!("{SECRETS}/{name}")).await?;
    ensure!(read["data"]["password"] == "b3Blbg==", "{}: {read}", reader.name);
    Ok(())
}

async fn get(side: &Side, path: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&side.client.send("GET", path, &[], Bytes::new()).await?.body)?)
}

async fn await_code(side: &Side, path: &str, code: u16) -> Result<()> {
    let what = format!("{} responds to {path} with {code}", side.name);
    let wait = pause::until(&what, TIMEOUT, async || {
        match side.client.send("GET", path, &[], Bytes::new()).await {
            Ok(response) if response.status == code => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    wait.await
}
