//! Authorizes and audits each object that a history or an undeletion touches.
//!
//! Invariant: the authorizers and the audit policy see the attributes of the ordinary request that
//! would read or write the object. An authorizer that fails never counts as a denial.

use api_base::access::action::{ActedOn, Action, ActionDetails};
use api_base::status::{Reason, Status};
use bytes::Bytes;
use registry::{RequestContext, VerbResponse};
use schema::Value;
use url::form_urlencoded::byte_serialize;

use super::keys::ObjectKey;
use super::{GROUP, PastReader};
use crate::audit::{AuditedObject, AuditedResponse, Record};

/// The ordinary request that has the same effect as an action on an object.
#[derive(Clone, Copy)]
pub(super) enum ObjectVerb {
    /// A read, at a revision if that is known.
    Get(Option<i64>),
    Create {
        dry_run: bool,
    },
    Patch,
}

impl ObjectVerb {
    fn name(self) -> &'static str {
        match self {
            Self::Get(_) => "get",
            Self::Create { .. } => "create",
            Self::Patch => "patch",
        }
    }
}

/// An action on one object.
pub(super) struct ObjectRequest<'a> {
    reader: &'a PastReader<'a>,
    key: ObjectKey<'a>,
    verb: ObjectVerb,
    /// The API version, or `*` if the resource is not served.
    pub(super) version: String,
}

impl ObjectRequest<'_> {
    /// Authorizes the action, runs `handler`, and audits both.
    pub(super) async fn run<F: Future<Output = Result<VerbResponse, Status>>>(
        &self,
        body: Option<&Value>,
        handler: impl FnOnce(RequestContext) -> F,
    ) -> Result<(), Status> {
        let record = self.admit(self.authorize().await, body).await?;
        // Admission adds annotations that reveal the object, so they belong to its own events.
        let context = RequestContext {
            verb: self.verb.name().to_owned(),
            annotations: record.as_ref().map(Record::annotations),
            warnings: Default::default(),
            ..self.reader.context.clone()
        };
        finish(record, handler(context).await).await
    }

    /// Checks in advance that the action is allowed. Only a rejection is audited.
    pub(super) async fn check(&self) -> Result<(), Status> {
        match self.authorize().await {
            Ok(_) => Ok(()),
            rejection => self.admit(rejection, None).await.map(drop),
        }
    }

    /// Checks the ordinary right and the right to the past. Returns the reason for the former.
    async fn authorize(&self) -> Result<String, Status> {
        let action = Action::on(&self.reader.context.user, self.verb.name(), self.acted_on());
        let authorizers =
            self.reader.context.authorizers.as_ref().ok_or_else(|| action.forbidden(""))?;
        let details = ActionDetails { version: &self.version, labels: "" };
        let verdict = authorizers.decide(&action, details).await;
        verdict.check(&action)?;
        let namespace = self.key.scope();
        if let ObjectVerb::Get(_) = self.verb {
            require_past(&self.reader.context, namespace).await?;
        } else {
            let undeletions =
                ActedOn { group: GROUP, resource: "undeletions", namespace, ..ActedOn::default() };
            require(&self.reader.context, "create", "v1", undeletions).await?;
        }
        Ok(verdict.reason)
    }

    /// Starts the audit record with a decision, and completes it if the action must not run.
    async fn admit(
        &self,
        decision: Result<String, Status>,
        body: Option<&Value>,
    ) -> Result<Option<Record>, Status> {
        let ActedOn { group, resource, subresource, namespace, name, .. } = self.acted_on();
        let version = &self.version;
        let object = AuditedObject { group, version, resource, subresource, namespace, name };
        let record = self.reader.audit.and_then(|parent| {
            parent.begin(&self.reader.context.user, self.verb.name(), object, &self.format_uri())
        });
        let Some(mut record) = record else { return decision.map(|_| None) };
        record.set_request(self.key.name, body.filter(|_| decision.is_ok()));
        record.set_decision(decision.is_ok(), decision.as_deref().unwrap_or_default());
        let rejection = match (record.log_received().await, decision) {
            (true, Ok(_)) => return Ok(Some(record)),
            (true, Err(rejection)) => rejection,
            (false, _) => Status::internal("failed to store audit event"),
        };
        finish(Some(record), Err(rejection)).await.map(|()| None)
    }

    fn acted_on(&self) -> ActedOn<'_> {
        match self.verb {
            ObjectVerb::Create { .. } => self.key.collection(),
            ObjectVerb::Get(_) | ObjectVerb::Patch => self.key.acted_on(),
        }
    }

    fn format_uri(&self) -> String {
        let ObjectKey { group, plural, namespace, .. } = self.key;
        let (mut uri, query) = match self.verb {
            ObjectVerb::Get(Some(revision)) => (format!("/past/{revision}"), ""),
            ObjectVerb::Create { dry_run: true } => (String::new(), "?dryRun=All"),
            _ => (String::new(), ""),
        };
        let root = if group.is_empty() { "api" } else { "apis" };
        let scope = if namespace.is_empty() { "" } else { "namespaces" };
        let segments = [root, group, &self.version, scope, namespace, plural, self.acted_on().name];
        for segment in segments.into_iter().filter(|it| !it.is_empty()) {
            uri.push('/');
            uri.extend(byte_serialize(segment.as_bytes()));
        }
        uri.replace('+', "%20") + query
    }
}

impl PastReader<'_> {
    /// Describes an action on an object, in the API version in which its resource is stored.
    pub(super) fn request<'a>(
        &'a self,
        verb: ObjectVerb,
        key: &ObjectKey<'a>,
    ) -> ObjectRequest<'a> {
        let custom = key.built_in.is_none().then(|| self.find_served(key, "")).flatten();
        let resource = key.built_in.or(custom.as_deref());
        let version = resource.map_or("*", |it| it.facts.version.as_str()).to_owned();
        ObjectRequest { reader: self, key: *key, verb, version }
    }

    /// Returns whether a response may include an object. An object that the user has not named
    /// also needs `list`.
    pub(super) async fn may_show(
        &self,
        key: &ObjectKey<'_>,
        named: Option<&str>,
    ) -> Result<bool, Status> {
        let request = self.request(ObjectVerb::Get(None), key);
        let decision = async {
            if named != Some(key.key) {
                require(&self.context, "list", &request.version, key.collection()).await?;
            }
            request.authorize().await
        };
        match decision.await {
            Err(status) if status.reason == Reason::Forbidden => Ok(false),
            decision => decision.map(|_| true),
        }
    }

    /// Audits that a response describes an object. `whole` is null, unless the response includes
    /// that version of the object.
    pub(super) async fn audit_read(
        &self,
        key: &ObjectKey<'_>,
        revision: i64,
        whole: &Value,
    ) -> Result<(), Status> {
        if self.audit.is_none() {
            return Ok(());
        }
        let json = if whole.is_null() { Bytes::new() } else { whole.to_string().into() };
        let response = std::future::ready(Ok(VerbResponse::object(json)));
        self.request(ObjectVerb::Get(Some(revision)), key).run(None, |_| response).await
    }
}

/// Checks that the user may read the past of a namespace, or of the cluster if that is empty.
pub(crate) async fn require_past(context: &RequestContext, namespace: &str) -> Result<(), Status> {
    let history = ActedOn { group: GROUP, resource: "history", namespace, ..ActedOn::default() };
    require(context, "list", "v1", history).await
}

async fn require(
    context: &RequestContext,
    verb: &str,
    version: &str,
    objects: ActedOn<'_>,
) -> Result<(), Status> {
    let action = Action::on(&context.user, verb, objects);
    let authorizers = context.authorizers.as_ref().ok_or_else(|| action.forbidden(""))?;
    authorizers.require(&action, ActionDetails { version, labels: "" }).await
}

async fn finish(
    record: Option<Record>,
    result: Result<VerbResponse, Status>,
) -> Result<(), Status> {
    if let Some(record) = record {
        let (code, json) = match &result {
            Ok(response) => (response.code, response.body.bytes().clone()),
            Err(status) => (status.code, status.to_json().into()),
        };
        record.log_completed(&AuditedResponse { code, json: vec![json] }).await;
    }
    result.map(drop)
}
