//! Configures, starts and stops an API server.
//!
//! `identity` collects the credentials, `pki` manages the certificate folder, `issuance` fills and
//! renews it, `authentication` and `authorization` build the authenticators and the authorizers,
//! `bootstrap` creates the objects that clients expect, `background` runs the controllers, and
//! `kubeconfig` gives users the settings to connect.
//!
//! Startup order: certificates → port → registry and caches → listening → system objects → ready.
//! Must not know: flags, environment, how the store works.

mod authentication;
mod authorization;
mod authorization_file;
mod background;
pub(crate) mod bootstrap;
mod egress;
mod encryption;
mod front_proxy;
mod identity;
mod issuance;
pub mod kubeconfig;
mod kubelets;
mod listener;
mod local_store;
mod options;
pub mod pki;
mod readiness;
mod server;
mod shutdown;
mod sni;
mod tls;
mod tls_limits;

pub use crate::authenticators::oidc::{AuthenticationSource, OidcOptions};
pub use crate::authenticators::token_webhook::TokenWebhookOptions;
pub use crate::authorizers::webhook::AccessWebhookOptions;
pub use crate::configuration::{ConfigurationError, InvalidSetting};
pub use crate::rest::RuntimeConfig;
pub use crate::webhook::{ReviewVersion, open_admission_clients};
pub use api_base::access::abac::AbacPolicies;
pub use api_base::access::front_proxy::RequestHeaders;
pub use api_base::access::issuer::{KeyFileError, TokenOptions};
pub use authorization::AuthorizationMode;
pub use egress::read_egress_proxies;
pub use encryption::{encrypted, list_store_folders};
pub use front_proxy::FrontProxyOptions;
pub use kubelets::KubeletOptions;
pub use listener::listen;
pub use local_store::in_process;
pub use options::Options;
pub use registry::{IpFamily, ServiceRanges};
pub use server::{ServeError, Server, serve, serve_connections};
pub use sni::SniCertificate;
pub use tls_limits::{TlsLimits, TlsLimitsError};
