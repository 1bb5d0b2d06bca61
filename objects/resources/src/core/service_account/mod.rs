//! ServiceAccount: the identity of the processes in a pod.
//!
//! `token_request` issues its tokens.

mod token_request;

use api_base::status::Status;
use api_base::tables::columns::{AGE, NAME, Printer};
use api_base::validation::metadata::NameRule;
use async_trait::async_trait;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::request::{Creation, VerbResponse};
use registry::rules::ResourceRule;
use registry::{Behaviour, Registry};
use schema::Value;

/// The hooks, storage rules and table columns of ServiceAccount.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        warnings,
        prepare_create: strip_secret_references,
        prepare_update: |new, _| strip_secret_references(new),
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &Accounts,
    ..Kind::of("", "ServiceAccount")
};

/// Returns a warning if the request adds the deprecated annotation that limits mountable Secrets.
fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    const KEY: &str = "kubernetes.io/enforce-mountable-secrets";
    const ADVICE: &str = "prefer separate namespaces to isolate access to mounted secrets";
    let has_key = |account: &Value| !account["metadata"]["annotations"][KEY].is_null();
    let is_added = has_key(new) && !old.is_some_and(has_key);
    Vec::from_iter(
        is_added.then(|| format!("metadata.annotations[{KEY}]: deprecated in v1.32+; {ADVICE}")),
    )
}

struct Accounts;

#[async_trait]
#[outline::bodies]
impl Behaviour for Accounts {
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbResponse, Status> {
        match creation.target.subresource.as_deref() {
            Some("token") => token_request::create(registry, creation).await,
            _ => registry.create_object(creation).await,
        }
    }
}

/// Strips every field except `name` from the secret references, because a service account refers
/// only to Secrets in its own namespace.
fn strip_secret_references(account: &mut Value) {
    let secrets = account.get_mut("secrets").and_then(Value::as_array_mut);
    for secret in secrets.into_iter().flatten() {
        if let Some(members) = secret.as_object_mut() {
            members.retain(|member, _| member == "name");
        }
    }
}

const COLUMNS: Printer = Printer::of(&[NAME, AGE]);
