//! The client, user and key of a call, for the logs, the load tables and the limits.
//!
//! Invariant: a record never shows a value, a password or a token.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::etcdserverpb::TxnRequest;
use proto::etcdserverpb::request_op::Request as Operation;
use proto::key_range::first_segments;
use raft_proto::log::command::Request;

use crate::log_text::escape_for_log;
use crate::methods::MethodEffect;

/// The load tables of a member, in the order of [`CallRecord::with_names`].
pub(crate) const DIMENSIONS: [&str; 5] = ["user", "certificate", "address", "prefix", "key"];

/// The connection from which a call came. The JSON gateway forwards only this, so that the client's
/// certificate cannot authenticate a user.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallOrigin {
    /// The client's address. `None` for a unix socket or a client in this process.
    pub(crate) remote: Option<SocketAddr>,
    /// The common name of the client's certificate.
    pub(crate) certificate: Option<Arc<str>>,
}

/// The details of a call for the log, which are added as the call proceeds.
#[derive(Debug, Default)]
pub(crate) struct CallRecord {
    pub(crate) origin: CallOrigin,
    /// The action of the call's method, if the audit log records that method.
    pub(crate) audit_action: Option<&'static str>,
    is_audit_claimed: AtomicBool,
    /// The number and the size of the request messages that are not in the load tables yet.
    pub(crate) requests: AtomicU64,
    pub(crate) request_bytes: AtomicU64,
    details: Mutex<Details>,
}

#[derive(Debug, Default)]
struct Details {
    user: Option<Arc<str>>,
    key: Bytes,
    range_end: Bytes,
    response_count: i64,
}

impl CallRecord {
    pub(crate) fn new(origin: CallOrigin, effect: MethodEffect) -> Self {
        let audit_action = match effect {
            MethodEffect::Audited(action) => Some(action),
            MethodEffect::Reads | MethodEffect::Renews => None,
        };
        Self { origin, audit_action, ..Self::default() }
    }

    /// Notes that the handler audits this call itself, and returns whether that is new.
    pub(crate) fn claim_audit(&self) -> bool {
        !self.is_audit_claimed.swap(true, Ordering::Relaxed)
    }

    /// Calls `count` with the call's name in each of the [`DIMENSIONS`].
    pub(crate) fn with_names<T>(&self, count: impl FnOnce(&[&[u8]]) -> T) -> T {
        let details = self.details.lock();
        let (user, key) = (details.user.clone(), details.key.clone());
        drop(details);
        let address = self.origin.remote.map(|remote| format_host(remote.ip()));
        let prefix = match first_segments(&key, 2) {
            [] if !key.is_empty() => b"(none)",
            prefix => prefix,
        };
        count(&[
            user.as_deref().unwrap_or("(anonymous)").as_bytes(),
            self.origin.certificate.as_deref().unwrap_or_default().as_bytes(),
            address.as_deref().unwrap_or("local").as_bytes(),
            prefix,
            &key,
        ])
    }

    pub(crate) fn user_name(&self) -> Option<Arc<str>> {
        self.details.lock().user.clone()
    }

    pub(crate) fn set_user(&self, user: &Arc<str>) {
        self.details.lock().user = Some(Arc::clone(user));
    }

    pub(crate) fn set_keys(&self, key: &Bytes, range_end: &Bytes) {
        let mut details = self.details.lock();
        (details.key, details.range_end) = (key.clone(), range_end.clone());
    }

    /// Records the keys of a command that has any.
    pub(crate) fn set_command(&self, request: &Request) {
        match request {
            Request::Put(put) => self.set_keys(&put.key, &Bytes::new()),
            Request::DeleteRange(delete) => self.set_keys(&delete.key, &delete.range_end),
            Request::Txn(txn) => self.set_txn(txn),
            _ => {}
        }
    }

    /// Records the key range of a transaction's first comparison, or else of its first operation.
    pub(crate) fn set_txn(&self, txn: &TxnRequest) {
        if let Some(compare) = txn.compare.first() {
            return self.set_keys(&compare.key, &compare.range_end);
        }
        match txn.success.first().and_then(|operation| operation.request.as_ref()) {
            Some(Operation::RequestRange(range)) => self.set_keys(&range.key, &range.range_end),
            Some(Operation::RequestPut(put)) => self.set_keys(&put.key, &Bytes::new()),
            Some(Operation::RequestDeleteRange(op)) => self.set_keys(&op.key, &op.range_end),
            Some(Operation::RequestTxn(txn)) => self.set_txn(txn),
            None => {}
        }
    }

    /// Records the number of keys that the call found or deleted.
    pub(crate) fn set_response_count(&self, count: i64) {
        self.details.lock().response_count = count;
    }

    pub(crate) fn response_count(&self) -> i64 {
        self.details.lock().response_count
    }

    /// Returns the client's address, or `local` if it has none.
    pub(crate) fn remote(&self) -> String {
        self.origin.remote.map_or_else(|| "local".to_owned(), |remote| remote.to_string())
    }

    /// Returns the user's name; empty while authentication is off.
    pub(crate) fn user(&self) -> String {
        escape_for_log(self.details.lock().user.as_deref().unwrap_or_default())
    }

    /// Returns the keys in the format of etcd's `request content`.
    pub(crate) fn content(&self) -> String {
        let details = self.details.lock();
        let fields = [("key", &details.key), ("range_end", &details.range_end)].into_iter();
        let fields = fields.filter(|(_, key)| !key.is_empty());
        let fields: Vec<_> =
            fields.map(|(name, key)| format!("{name}:\"{}\"", escape_for_log(key))).collect();
        fields.join(" ")
    }
}

/// Formats a client's address. Every call needs this, and `Display` is slow for IPv4.
fn format_host(address: IpAddr) -> String {
    let IpAddr::V4(address) = address.to_canonical() else { return address.to_string() };
    let mut text = String::with_capacity("255.255.255.255.".len());
    for octet in address.octets() {
        let units = [100, 10, 1].into_iter().filter(|unit| octet >= *unit || *unit == 1);
        text.extend(units.map(|unit| char::from(b'0' + octet / unit % 10)));
        text.push('.');
    }
    text.pop();
    text
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn hosts_are_formatted_in_their_canonical_form() {
        for octet in 0..=u8::MAX {
            let address = Ipv4Addr::new(octet, 0, !octet, octet);
            assert_eq!(format_host(address.into()), address.to_string());
            assert_eq!(format_host(address.to_ipv6_mapped().into()), address.to_string());
        }
        assert_eq!(format_host(Ipv6Addr::LOCALHOST.into()), "::1");
    }
}
