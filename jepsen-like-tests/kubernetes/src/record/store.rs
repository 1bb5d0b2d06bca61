//! The store of a file of cases, which the cases can change behind the API server's back.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rig::link::{Link, LinkAction};
use rig::sockets::{connect, exchange};
use serde_json::{Value, json};

use crate::process::{Process, Programs, free_ports};
use crate::sides::{Store, start_store_member};

/// A store of one member.
pub(super) struct CaseStore {
    pub(super) process: Process,
    /// The URL at which the API server reaches the store.
    pub(super) endpoint: String,
    port: u16,
    link: Arc<Link>,
    is_connected: Arc<AtomicBool>,
}

impl CaseStore {
    /// Starts a store. The API server reaches it through a link only if `can_disconnect` is set.
    pub(super) async fn start(
        programs: &Programs,
        folder: &Path,
        store: Store,
        can_disconnect: bool,
    ) -> Result<Self> {
        let ports = free_ports(2)?;
        let port = ports[0];
        let process = start_store_member(programs, folder, store, &[(port, ports[1])], 0)?;
        let is_connected = Arc::new(AtomicBool::new(true));
        let is_open = Arc::clone(&is_connected);
        let filter = move |_, _: &[u8]| match is_open.load(Ordering::SeqCst) {
            true => LinkAction::Forward,
            false => LinkAction::Close,
        };
        let link = Link::with_filter(port, filter).await;
        let endpoint =
            format!("http://127.0.0.1:{}", if can_disconnect { link.port } else { port });
        Ok(Self { process, endpoint, port, link, is_connected })
    }

    /// Breaks the API server's connections, and all new ones until [`Self::reconnect`].
    pub(super) fn disconnect(&self) {
        self.is_connected.store(false, Ordering::SeqCst);
        self.link.cut();
    }

    pub(super) fn reconnect(&self) {
        self.is_connected.store(true, Ordering::SeqCst);
    }

    /// Writes a key, or deletes it if the value is empty. Returns the store's revision.
    pub(super) async fn write(&self, key: &str, value: &str) -> Result<Value> {
        let key = STANDARD.encode(key);
        match value {
            "" => self.call("deleterange", &json!({"key": key})).await,
            _ => self.call("put", &json!({"key": key, "value": STANDARD.encode(value)})).await,
        }
    }

    /// Discards the whole history. A write comes first, so that a watch cannot resume even if it
    /// has missed only one change.
    pub(super) async fn compact(&self) -> Result<()> {
        let revision = self.write("/compacted", "true").await?;
        self.call("compaction", &json!({"revision": revision, "physical": true})).await.map(drop)
    }

    /// Calls a method of the JSON gateway, and returns the revision in its response.
    async fn call(&self, method: &str, request: &Value) -> Result<Value> {
        let body = request.to_string();
        let head = format!("POST /v3/kv/{method} HTTP/1.0\r\nContent-Length: {}", body.len());
        let response = exchange(connect(self.port).await, &format!("{head}\r\n\r\n{body}")).await;
        let (_, body) = response.split_once("\r\n\r\n").context("the store sent no response")?;
        let revision = serde_json::from_str::<Value>(body)?["header"]["revision"].take();
        ensure!(!revision.is_null(), "the store responded with {response}");
        Ok(revision)
    }
}
