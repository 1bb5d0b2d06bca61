//! ServiceAccount: the user that the programs in a pod are.
//!
//! `token_request` makes tokens, `token_check` finds out whose they are, `legacy_tokens` does so
//! for those that stand in Secrets.

mod legacy_tokens;
mod token_check;
mod token_error;
mod token_request;

use async_trait::async_trait;
use schema::Value;

use crate::registry::kind::{GENERIC, Hooks, Kind};
use crate::registry::request::{Creation, VerbAnswer};
use crate::registry::rules::ResourceRule;
use crate::registry::{Behaviour, Registry};
use crate::status::Status;
use crate::tables::columns::{AGE, NAME, Printer};
use crate::validation::metadata::NameRule;

/// What the server knows of ServiceAccount.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        prepare_create: secrets_by_name,
        prepare_update: |new, _| secrets_by_name(new),
        ..GENERIC
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &Accounts,
    ..Kind::of("", "ServiceAccount")
};

pub(crate) use legacy_tokens::LegacyTokenCheck;
pub(crate) use token_check::AccountTokenCheck;

struct Accounts;

#[async_trait]
impl Behaviour for Accounts {
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbAnswer, Status> {
        match creation.target.subresource.as_deref() {
            Some("token") => token_request::create(registry, creation).await,
            _ => registry.create_object(creation).await,
        }
    }
}

/// A service account refers to secrets of its own namespace by name, and says nothing else of them.
fn secrets_by_name(account: &mut Value) {
    let secrets = account.get_mut("secrets").and_then(Value::as_array_mut);
    for secret in secrets.into_iter().flatten() {
        if let Some(members) = secret.as_object_mut() {
            members.retain(|member, _| member == "name");
        }
    }
}

const COLUMNS: Printer = Printer::of(&[NAME, AGE]);
