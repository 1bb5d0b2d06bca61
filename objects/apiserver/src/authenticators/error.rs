//! The reasons why the token of a service account is rejected.
//!
//! Compat: a TokenReview shows these messages, which are kube-apiserver's.

use api_base::status::{Status, quoted};

/// A token with a valid signature is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum AccountTokenError {
    #[error(
        "token audiences [{}] is invalid for the target audiences [{}]",
        quote_all(.given),
        quote_all(.wanted)
    )]
    Audiences { given: Vec<String>, wanted: Vec<String> },
    #[error("service account token is not valid yet")]
    NotYetValid,
    #[error("service account token has expired")]
    Expired,
    #[error("service account token is issued in the future")]
    IssuedInFuture,
    #[error("serviceaccounts {} not found", quoted(.0))]
    AccountNotFound(String),
    #[error("service account {0} has been deleted")]
    AccountDeleted(String),
    #[error("service account UID ({found}) does not match claim ({claimed})")]
    AccountUid { found: String, claimed: String },
    #[error("service account token has been invalidated")]
    BoundObjectDeleted,
    #[error("the claim {0} has the wrong type")]
    ClaimType(&'static str),
    #[error(
        "feature gate \"APIServerWebhookAuthenticationToken\" is disabled, but token is webhook \
         bound"
    )]
    BoundToWebhook,
    #[error("{kind} UID ({found}) does not match service account {kind} ref claim ({claimed})")]
    BoundObjectUid { kind: &'static str, found: String, claimed: String },
    #[error(transparent)]
    Lookup(#[from] Status),
    #[error(transparent)]
    Undecodable(#[from] serde_json::Error),
}

/// A legacy token, which is kept in a Secret, is rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum LegacyTokenError {
    #[error("{0} claim is missing")]
    MissingClaim(&'static str),
    #[error("sub claim is invalid")]
    Subject,
    #[error("Token has been invalidated")]
    SecretDeleted,
    #[error("Token does not match server's copy")]
    SecretDiffers,
    #[error("ServiceAccount {0} has been deleted")]
    AccountDeleted(String),
    #[error("ServiceAccount UID ({found}) does not match claim ({claimed})")]
    AccountUid { found: String, claimed: String },
    #[error(
        "the token in secret {secret} for service account {account} has been marked invalid. Use \
         tokens from the TokenRequest API or manually created secret-based tokens, or remove the \
         '{label}' label from the secret to temporarily allow use of this token"
    )]
    MarkedInvalid { secret: String, account: String, label: &'static str },
    #[error(transparent)]
    Account(#[from] AccountTokenError),
}

fn quote_all(texts: &[String]) -> String {
    texts.iter().map(|text| quoted(text)).collect::<Vec<_>>().join(" ")
}
