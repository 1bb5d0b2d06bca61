//! `make-mirror`: copies keys to another cluster and then keeps replicating changes.
//!
//! Invariants: the changes of one source revision become one transaction at the destination, unless
//! they exceed `--max-txn-ops`; the initial copy is read at one revision, and the watch starts at
//! the next revision. Unlike `ctl migrate`, the command does not preserve revisions or leases.
//!
//! Must not know: what the keys mean.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{ArgAction, Args};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use proto::mvccpb::event::EventType;
use services::etcdserverpb::kv_client::KvClient;

use super::flags::resolve_login;
use super::global::Global;
use super::key_pages::KeyPages;
use super::range::key_range;
use super::show::notice;
use super::watch_stream::ResumingWatch;
use crate::ToolError;
use crate::catalogue::Id;
use crate::wire::{Wire, tls};

/// Options of `make-mirror`.
#[derive(Debug, Args)]
pub(crate) struct MirrorOptions {
    /// The endpoint to copy to.
    destination: String,
    /// Copy only keys with this prefix.
    #[arg(long, default_value = "")]
    prefix: String,
    /// Start replicating at this revision, and skip the initial copy.
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// The maximum number of operations in one transaction at the destination.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..))]
    max_txn_ops: u32,
    /// The prefix that replaces --prefix at the destination.
    #[arg(long, conflicts_with = "no_dest_prefix")]
    dest_prefix: Option<String>,
    /// Drop the prefix at the destination.
    #[arg(long)]
    no_dest_prefix: bool,
    /// The client certificate for the destination (PEM).
    #[arg(long)]
    dest_cert: Option<PathBuf>,
    /// The private key of the client certificate for the destination (PEM).
    #[arg(long)]
    dest_key: Option<PathBuf>,
    /// The CA bundle that verifies the destination's certificates (PEM).
    #[arg(long)]
    dest_cacert: Option<PathBuf>,
    /// Connect without TLS if the destination has no scheme.
    #[arg(
        long,
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true"
    )]
    dest_insecure_transport: bool,
    /// The user to authenticate as at the destination. Prompts for the password.
    #[arg(long)]
    dest_user: Option<String>,
    /// The password of that user. On the command line it is visible to other users.
    #[arg(long, env = "ETCDCTL_DEST_PASSWORD", hide_env_values = true)]
    dest_password: Option<String>,
}

/// The number of keys per page in the initial copy.
const PAGE_KEYS: i64 = 1000;

/// The interval between progress lines, the same as in etcdctl.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn run(global: &Global, mirror: MirrorOptions) -> Result<(), ToolError> {
    let mut source = global.clone();
    source.dialing.request_timeout = None;
    let mut destination = mirror.destination(global)?.kv().await?;
    let copied = Arc::new(AtomicU64::new(0));
    let progress = {
        let copied = Arc::clone(&copied);
        async move {
            let mut ticker = tokio::time::interval(PROGRESS_INTERVAL);
            ticker.tick().await;
            loop {
                ticker.tick().await;
                // Compat: etcdctl prints the bare number, and scripts wait for it.
                super::show::line(copied.load(Ordering::Relaxed).to_string())?;
            }
        }
    };
    let work = async {
        let mut from = mirror.rev;
        if from <= 0 {
            from = 1 + mirror.copy_existing_keys(&source, &mut destination, &copied).await?;
            notice(format!("{} keys copied; following", copied.load(Ordering::Relaxed)));
        }
        mirror.follow(&source, &mut destination, from, &copied).await
    };
    tokio::select! {
        result = work => result,
        result = progress => result,
    }
}

impl MirrorOptions {
    fn destination(&self, global: &Global) -> Result<Global, ToolError> {
        let files = tls::Files {
            cacert: self.dest_cacert.clone(),
            cert: self.dest_cert.clone(),
            key: self.dest_key.clone(),
            ..tls::Files::default()
        };
        let mut destination = global.clone();
        destination.endpoints = vec![self.destination.clone()];
        destination.dialing.tls = files.has_any_file().then(|| files.config()).transpose()?;
        destination.dialing.tls_by_default = files.has_any_file() || !self.dest_insecure_transport;
        destination.login =
            resolve_login(self.dest_user.clone(), self.dest_password.clone(), None)?;
        Ok(destination)
    }

    /// Maps a source key to its key at the destination by replacing the prefix.
    fn destination_key(&self, key: &[u8]) -> Vec<u8> {
        let new_prefix = if self.no_dest_prefix {
            &[]
        } else {
            self.dest_prefix.as_ref().unwrap_or(&self.prefix).as_bytes()
        };
        [new_prefix, key.strip_prefix(self.prefix.as_bytes()).unwrap_or(key)].concat()
    }

    /// Copies the existing keys, and returns the revision at which they were read.
    async fn copy_existing_keys(
        &self,
        source: &Global,
        destination: &mut KvClient<Wire>,
        copied: &AtomicU64,
    ) -> Result<i64, ToolError> {
        let (key, range_end) = key_range(&self.prefix, None, true, false)?;
        let mut pages = KeyPages::new(source.kv().await?, key, range_end, PAGE_KEYS);
        let mut revision = 0;
        while let Some(page) = pages.next(revision).await? {
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }
            for part in page.kvs.chunks(self.max_txn_ops as usize) {
                let puts = part.iter().map(|kv| self.put(&kv.key, &kv.value)).collect();
                commit(destination, puts, copied).await?;
            }
        }
        Ok(revision)
    }

    fn put(&self, key: &[u8], value: &bytes::Bytes) -> Request {
        Request::RequestPut(pb::PutRequest {
            key: self.destination_key(key).into(),
            value: value.clone(),
            ..pb::PutRequest::default()
        })
    }

    async fn follow(
        &self,
        source: &Global,
        destination: &mut KvClient<Wire>,
        from: i64,
        copied: &AtomicU64,
    ) -> Result<(), ToolError> {
        let (key, range_end) = key_range(&self.prefix, None, true, false)?;
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: from,
            ..pb::WatchCreateRequest::default()
        };
        let source = Global { receive_bytes_max: usize::MAX, ..source.clone() };
        let mut responses = match self.rev {
            1.. => ResumingWatch::new(&source, create),
            _ => ResumingWatch::after_read(&source, create),
        };
        loop {
            let response = responses.next().await?;
            if response.canceled {
                let reason = if response.compact_revision > 0 {
                    "etcdserver: mvcc: required revision has been compacted"
                } else {
                    &response.cancel_reason
                };
                return Err(ToolError::new(Id::WatchCanceled, reason));
            }
            let mut pending: Vec<Request> = Vec::new();
            let mut last = 0;
            for event in &response.events {
                let Some(kv) = &event.kv else { continue };
                let is_next = last != 0 && kv.mod_revision > last;
                if is_next || pending.len() == self.max_txn_ops as usize {
                    commit(destination, std::mem::take(&mut pending), copied).await?;
                }
                last = kv.mod_revision;
                pending.push(if event.r#type == EventType::Delete as i32 {
                    let key = self.destination_key(&kv.key).into();
                    Request::RequestDeleteRange(pb::DeleteRangeRequest {
                        key,
                        ..Default::default()
                    })
                } else {
                    self.put(&kv.key, &kv.value)
                });
            }
            commit(destination, pending, copied).await?;
        }
    }
}

async fn commit(
    destination: &mut KvClient<Wire>,
    requests: Vec<Request>,
    copied: &AtomicU64,
) -> Result<(), ToolError> {
    if requests.is_empty() {
        return Ok(());
    }
    let count = requests.len() as u64;
    let success =
        requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    destination.txn(pb::TxnRequest { success, ..pb::TxnRequest::default() }).await?;
    copied.fetch_add(count, Ordering::Relaxed);
    Ok(())
}
