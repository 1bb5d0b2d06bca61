//! Audits the actions that the server takes on single objects on behalf of one request.

use std::net::IpAddr;
use std::sync::Arc;

use api_base::access::user::User;
use http::HeaderMap;

use super::record::truncate_header;
use super::{AuditLog, AuditSubject, AuditedObject, Record, RequestHead};

/// The annotation with the audit ID of the request that caused an action.
const PARENT_ID: &str = "engram.dev/parent-audit-id";

/// A request whose actions are audited like requests of their own.
#[derive(Debug)]
pub(crate) struct ParentRequest {
    pub(crate) log: Arc<AuditLog>,
    pub(crate) id: String,
    /// The authenticated user, before any impersonation.
    pub(crate) user: Arc<User>,
    pub(crate) headers: HeaderMap,
    pub(crate) peer: Option<IpAddr>,
}

impl ParentRequest {
    /// Starts the record of an action that runs as `user`, if the policy selects that action.
    pub(crate) fn begin(
        &self,
        user: &Arc<User>,
        verb: &str,
        object: AuditedObject<'_>,
        uri: &str,
    ) -> Option<Record> {
        let id = uuid::Uuid::new_v4().to_string();
        let head = RequestHead { id: &id, uri, headers: &self.headers, peer: self.peer };
        let path = uri.split_once('?').map_or(uri, |it| it.0);
        let subject = AuditSubject { user: Some(&self.user), verb, path, object: Some(object) };
        let mut record = self.log.begin(&head, &subject)?;
        record.annotations().add(PARENT_ID.to_owned(), truncate_header(&self.id));
        if !Arc::ptr_eq(user, &self.user) {
            record.set_impersonated_user(user, None);
        }
        Some(record)
    }
}
