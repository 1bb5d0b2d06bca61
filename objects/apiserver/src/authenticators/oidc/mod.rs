//! Authenticates the JSON Web Tokens of OpenID Connect providers.
//!
//! `file` reads the configuration, `keys` fetches the keys of an issuer, `issuer` verifies its
//! tokens, and `mapping` turns their claims into a user.
//!
//! Invariants: no claim but `iss` is read before the signature is verified. A changed configuration
//! takes effect as a whole, and only when all of its issuers have responded.

mod file;
mod issuer;
mod keys;
mod mapping;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api_base::access::authn::{TokenCheck, TokenOwner, TokenRejection};
use arc_swap::ArcSwap;
use async_trait::async_trait;
use credentials::Token;
use credentials::reload::{CHECK_INTERVAL, Reloading, record_accepted};
use futures::future::join_all;

pub(crate) use self::file::AnonymousSettings;
use self::file::AuthenticationSettings;
pub use self::file::{AuthenticationSource, OidcOptions};
pub(super) use self::mapping::strings_of;
use crate::configuration::ConfigurationError;

/// The time between attempts to reach an issuer. Compat: kube-apiserver's value.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The authenticator for the tokens of all configured issuers.
#[derive(Debug)]
pub(crate) struct OidcTokenCheck {
    /// The latest valid content of the configuration.
    configured: Arc<Reloading<ConfiguredSettings>>,
    active: ArcSwap<AuthenticationSettings>,
    own_audiences: Vec<String>,
}

/// Valid settings, and the files from which they were read.
struct ConfiguredSettings {
    settings: Arc<AuthenticationSettings>,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl OidcTokenCheck {
    /// Reads the configuration, which must not name any of `own_issuers`. Contacts no issuer.
    pub(crate) fn open(
        source: AuthenticationSource,
        own_issuers: Vec<String>,
        own_audiences: Vec<String>,
    ) -> Result<Self, ConfigurationError> {
        let first_anonymous = OnceLock::new();
        let configured = Reloading::new(move |reader| {
            let settings = source.read(reader, &own_issuers, &first_anonymous).map(Arc::new);
            settings
                .map(|settings| ConfiguredSettings { settings, files: reader.defer_acceptance() })
        })?;
        let active = ArcSwap::new(Arc::clone(&configured.current().settings));
        Ok(Self { configured, active, own_audiences })
    }

    /// Returns the file's settings for anonymous requests, which never change.
    pub(crate) fn anonymous(&self) -> Option<AnonymousSettings> {
        self.active.load().anonymous.clone()
    }

    /// Keeps the keys of the issuers up to date, and applies changes of the configuration.
    pub(crate) async fn follow(self: Arc<Self>) {
        let refresh_keys = async {
            loop {
                let active = self.active.load_full();
                join_all(active.issuers.iter().map(|it| it.keys.refresh_if_old())).await;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::join!(refresh_keys, self.apply_changes());
    }

    async fn apply_changes(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let configured = self.configured.current();
            let wanted = Arc::clone(&configured.settings);
            if Arc::ptr_eq(&wanted, &self.active.load_full()) {
                continue;
            }
            let have_keys =
                join_all(wanted.issuers.iter().map(|it| it.keys.refresh_if_old())).await;
            if have_keys.contains(&false) {
                tracing::warn!("the new authentication configuration is waiting for an issuer");
                tokio::time::sleep(RETRY_INTERVAL).await;
            } else {
                record_accepted(&configured.files);
                self.active.store(wanted);
            }
        }
    }
}

#[async_trait]
#[outline::bodies]
impl TokenCheck for OidcTokenCheck {
    async fn owner(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenRejection> {
        let Some(token) = Token::read(token) else { return Ok(None) };
        let claimed = match token.claimed_issuer() {
            // Compat: Google may omit the scheme.
            "accounts.google.com" => "https://accounts.google.com",
            other => other,
        };
        let active = self.active.load_full();
        let Some(issuer) = active.issuers.iter().find(|it| it.url == claimed) else {
            return Ok(None);
        };
        let user = issuer.authenticate(&token).await?;
        // The audience in the token is the provider's client, which stands for this server.
        let own = audiences.iter().filter(|audience| self.own_audiences.contains(audience));
        let audiences: Vec<String> = own.cloned().collect();
        Ok((!audiences.is_empty()).then_some(TokenOwner { user, audiences, annotation: None }))
    }
}
