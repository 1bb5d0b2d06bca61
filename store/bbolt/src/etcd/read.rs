//! Reads the entries of etcd's buckets.
//!
//! Invariant: an entry in the wrong format for its bucket is an error that names the bucket and the
//! entry; unknown buckets and unknown keys in `meta` are skipped, as in etcd.

use proto::authpb::{Role, User};
use proto::etcdserverpb::AlarmMember;
use serde_json::Value;

use super::{Contents, EtcdLease, EtcdMember, names};
use crate::error::BboltError;
use crate::reader::{BucketValue, Database};
use crate::source::ByteSource;

/// One change to a key, as stored in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryChange<'a> {
    /// The entry's key in the bucket, which encodes the revision: 17 bytes, or 18 for a tombstone.
    pub name: &'a [u8],
    /// The main revision of the change.
    pub main: i64,
    /// The index of the change within its revision.
    pub sub: i64,
    /// Whether the change deletes the key.
    pub tombstone: bool,
    /// The encoded `mvccpb.KeyValue`. It is empty for the marker that a restore with a bumped
    /// revision leaves.
    pub value: &'a [u8],
}

/// Visits the whole history in revision order.
///
/// *Errors*: damaged pages, invalid revision keys, and errors of the visitor.
pub fn each_change<S: ByteSource, E: From<BboltError>>(
    database: &Database<S>,
    visit: &mut dyn FnMut(HistoryChange<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let Some(bucket) = database.bucket(names::KEY.as_bytes())? else {
        return Err(BboltError::row(names::KEY, "is missing: this is not an etcd database").into());
    };
    database.rows(&bucket, &mut |name, row| {
        let (main, sub, tombstone) = parse_revision(names::KEY, name)?;
        let BucketValue::Value(value) = row else { return Err(not_a_bucket(names::KEY).into()) };
        visit(HistoryChange { name, main, sub, tombstone, value })
    })
}

/// Reads everything except the key history.
///
/// *Errors*: damaged pages, and entries that are not in etcd's format. A missing bucket counts as
/// empty.
pub fn contents<S: ByteSource>(database: &Database<S>) -> Result<Contents, BboltError> {
    let mut contents = Contents::default();
    for_each_entry(database, names::META, |key, value| contents.meta(key, value))?;
    for_each_entry(database, names::LEASE, |key, value| {
        let lease: EtcdLease = message(names::LEASE, value)?;
        if key != lease.id.to_be_bytes() {
            return Err(BboltError::row(names::LEASE, format!("{:x} has another key", lease.id)));
        }
        contents.leases.push(lease);
        Ok(())
    })?;
    for_each_entry(database, names::ALARM, |key, _| {
        contents.alarms.push(message::<AlarmMember>(names::ALARM, key)?);
        Ok(())
    })?;
    for_each_entry(database, names::AUTH, |key, value| contents.auth(key, value))?;
    for_each_entry(database, names::AUTH_USERS, |_, value| {
        contents.users.push(message::<User>(names::AUTH_USERS, value)?);
        Ok(())
    })?;
    for_each_entry(database, names::AUTH_ROLES, |_, value| {
        contents.roles.push(message::<Role>(names::AUTH_ROLES, value)?);
        Ok(())
    })?;
    for_each_entry(database, names::MEMBERS, |_, value| {
        let read = member(value);
        contents.members.push(read.ok_or_else(|| malformed_entry(names::MEMBERS, value))?);
        Ok(())
    })?;
    for_each_entry(database, names::MEMBERS_REMOVED, |key, _| {
        let id = std::str::from_utf8(key).ok().and_then(|id| u64::from_str_radix(id, 16).ok());
        contents
            .removed_members
            .push(id.ok_or_else(|| malformed_entry(names::MEMBERS_REMOVED, key))?);
        Ok(())
    })?;
    for_each_entry(database, names::CLUSTER, |key, value| {
        if key == names::CLUSTER_VERSION {
            contents.cluster_version = text(names::CLUSTER, value)?;
        }
        Ok(())
    })?;
    for_each_entry(database, names::ENGRAM, |key, value| {
        contents.records.insert(key.to_vec(), value.to_vec());
        Ok(())
    })?;
    Ok(contents)
}

impl Contents {
    fn meta(&mut self, key: &[u8], value: &[u8]) -> Result<(), BboltError> {
        match key {
            names::CONSISTENT_INDEX => self.consistent_index = number(names::META, value)?,
            names::TERM => self.term = number(names::META, value)?,
            names::SCHEDULED => {
                self.scheduled_compaction = Some(parse_revision(names::META, value)?.0);
            }
            names::FINISHED => {
                self.finished_compaction = Some(parse_revision(names::META, value)?.0)
            }
            names::STORAGE_VERSION => self.storage_version = text(names::META, value)?,
            _ => {}
        }
        Ok(())
    }

    fn auth(&mut self, key: &[u8], value: &[u8]) -> Result<(), BboltError> {
        match key {
            names::AUTH_ENABLED => self.auth_enabled = value == [1],
            names::AUTH_REVISION => self.auth_revision = number(names::AUTH, value)?,
            _ => {}
        }
        Ok(())
    }
}

/// Visits the key-value pairs of a top-level bucket.
fn for_each_entry<S: ByteSource>(
    database: &Database<S>,
    name: &'static str,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), BboltError>,
) -> Result<(), BboltError> {
    let Some(bucket) = database.bucket(name.as_bytes())? else { return Ok(()) };
    database.rows(&bucket, &mut |key, row| match row {
        BucketValue::Value(value) => visit(key, value),
        BucketValue::Bucket(_) => Err(not_a_bucket(name)),
    })
}

fn not_a_bucket(bucket: &'static str) -> BboltError {
    BboltError::row(bucket, "holds a bucket where a value belongs")
}

fn malformed_entry(bucket: &'static str, row: &[u8]) -> BboltError {
    let excerpt: String = row.escape_ascii().to_string().chars().take(80).collect();
    BboltError::row(bucket, format!("cannot be read: {excerpt}"))
}

/// Parses a revision key into its main revision, sub revision and tombstone flag.
pub(super) fn parse_revision(
    bucket: &'static str,
    name: &[u8],
) -> Result<(i64, i64, bool), BboltError> {
    let tombstone = match name.len() {
        17 => false,
        18 if name[17] == b't' => true,
        _ => return Err(malformed_entry(bucket, name)),
    };
    let part = |from: usize| {
        i64::from_be_bytes(name[from..from + 8].try_into().expect("the name has 17 bytes"))
    };
    let (main, sub) = (part(0), part(9));
    if name[8] != b'_' || main < 0 || sub < 0 {
        return Err(malformed_entry(bucket, name));
    }
    Ok((main, sub, tombstone))
}

fn number(bucket: &'static str, value: &[u8]) -> Result<u64, BboltError> {
    value.try_into().map(u64::from_be_bytes).map_err(|_| malformed_entry(bucket, value))
}

fn text(bucket: &'static str, value: &[u8]) -> Result<String, BboltError> {
    String::from_utf8(value.to_vec()).map_err(|_| malformed_entry(bucket, value))
}

fn message<M: prost::Message + Default>(
    bucket: &'static str,
    bytes: &[u8],
) -> Result<M, BboltError> {
    M::decode(bytes).map_err(|_| malformed_entry(bucket, bytes))
}

fn member(json: &[u8]) -> Option<EtcdMember> {
    let value: Value = serde_json::from_slice(json).ok()?;
    let urls = |name: &str| match value.get(name) {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(Value::Array(urls)) => {
            urls.iter().map(|url| url.as_str().map(str::to_owned)).collect()
        }
        Some(_) => None,
    };
    Some(EtcdMember {
        id: value.get("id")?.as_u64()?,
        name: value.get("name").and_then(Value::as_str).unwrap_or_default().to_owned(),
        peer_urls: urls("peerURLs")?,
        client_urls: urls("clientURLs")?,
        is_learner: value.get("isLearner").and_then(Value::as_bool).unwrap_or_default(),
    })
}
