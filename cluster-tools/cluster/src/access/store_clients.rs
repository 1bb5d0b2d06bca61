//! The records of issued certificates, and the users of applications in the store.

use anyhow::{Context as _, Result, ensure};
use credentials::Certificate;
use credentials::issuer::PemPair;
use proto::authpb::{Permission, UserAddOptions, permission};
use proto::etcdserverpb as pb;
use proto::key_range::prefix_end;
use proto::status::EtcdError;
use serde::{Deserialize, Serialize};

use crate::records::{ROOT, StoreClient, unpack};

pub(super) const RECORDS: &str = "credentials/";

/// The newest certificate of an application or a user, which a rotation of the CAs reports.
#[derive(Serialize, Deserialize)]
pub(super) struct IssuedCertificate {
    pub(super) name: String,
    /// The common name of the CA.
    pub(super) issuer: String,
    pub(super) expires_at_s: i64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct CredentialsRecord {
    #[serde(flatten)]
    pub(super) issued: IssuedCertificate,
    /// The name of the user and of the role in the store.
    pub(super) user: String,
    pub(super) prefix: Option<String>,
    pub(super) read_only: bool,
}

impl IssuedCertificate {
    pub(super) fn new(name: &str, pair: &PemPair) -> Result<Self> {
        let leaf =
            Certificate::from_pem(&pair.certificate).context("the name cannot be encoded")?;
        let issuer = leaf.issuer.common_name().to_owned();
        Ok(Self { name: name.to_owned(), issuer, expires_at_s: leaf.validity.end })
    }
}

impl CredentialsRecord {
    pub(super) fn describe_access(&self) -> String {
        match (&self.prefix, self.read_only) {
            (None, _) => "access to metrics only".to_owned(),
            (Some(prefix), true) => format!("read-only access to the prefix {prefix:?}"),
            (Some(prefix), false) => format!("access to the prefix {prefix:?}"),
        }
    }
}

/// Creates the user and its role. Each call can be repeated.
pub(super) async fn grant(store: &StoreClient, record: &CredentialsRecord) -> Result<()> {
    let Some(prefix) = &record.prefix else { return Ok(()) };
    let (mut auth, name) = (store.auth(), || record.user.clone());
    let options = Some(UserAddOptions { no_password: true });
    let user = pb::AuthUserAddRequest { name: name(), options, ..Default::default() };
    ignore_repetition(auth.user_add(user).await)?;
    ignore_repetition(auth.role_add(pb::AuthRoleAddRequest { name: name() }).await)?;
    let kind = if record.read_only { permission::Type::Read } else { permission::Type::Readwrite };
    let (key, range_end) = (prefix.clone().into(), prefix_end(prefix.as_bytes()).into());
    let perm = Some(Permission { perm_type: kind.into(), key, range_end });
    unpack(
        auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: name(), perm }).await,
    )?;
    unpack(auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name(), role: name() }).await)
        .map(drop)
}

/// Deletes an application's user, role and record. Each call can be repeated.
pub(super) async fn remove(store: &StoreClient, name: &str) -> Result<()> {
    let key = format!("{RECORDS}{name}");
    let Some(record) = store.get::<CredentialsRecord>(&key).await? else { return Ok(()) };
    let (mut auth, user) = (store.auth(), record.value.user);
    ignore_repetition(auth.user_delete(pb::AuthUserDeleteRequest { name: user.clone() }).await)?;
    ignore_repetition(auth.role_delete(pb::AuthRoleDeleteRequest { role: user }).await)?;
    store.delete(&key).await
}

/// Ignores the error that a user or a role has already been created or deleted.
fn ignore_repetition<T>(response: Result<tonic::Response<T>, tonic::Status>) -> Result<()> {
    use EtcdError::{RoleAlreadyExists, RoleNotFound, UserAlreadyExists, UserNotFound};
    match response.as_ref().err().and_then(|status| EtcdError::from_message(status.message())) {
        Some(UserAlreadyExists | UserNotFound | RoleAlreadyExists | RoleNotFound) => Ok(()),
        _ => unpack(response).map(drop),
    }
}

pub(super) fn parse_name(text: &str) -> Result<String> {
    ensure!(text != ROOT, "for the administrator's access, use `engram cluster env`");
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = (1..=40).contains(&text.len()) && text.bytes().all(is_allowed);
    ensure!(is_valid, "a name has up to 40 lower-case letters, digits, hyphens and underscores");
    Ok(text.to_owned())
}
