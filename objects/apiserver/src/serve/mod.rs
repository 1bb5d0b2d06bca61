//! Configures, starts and stops an API server.
//!
//! `identity` collects the credentials, `pki` manages the certificate folder, `issuance` fills and
//! renews it, `authorization` builds the authorizers, `bootstrap` creates the objects that clients
//! expect, and `kubeconfig` gives users the settings to connect.
//!
//! Startup order: certificates → port → registry and caches → listening → system objects → ready.
//! Must not know: flags, environment, how the store works.

mod authorization;
pub(crate) mod bootstrap;
mod encryption;
mod front_proxy;
mod identity;
mod issuance;
pub mod kubeconfig;
mod kubelets;
mod local_store;
pub mod pki;
mod private_file;
mod server;
mod tls;
mod tls_limits;

pub use crate::access::abac::AbacPolicies;
pub use crate::access::front_proxy::RequestHeaders;
pub use crate::access::issuer::{KeyFileError, TokenOptions};
pub use crate::rest::RuntimeConfig;
pub use authorization::AuthorizationMode;
pub use encryption::encrypted;
pub use front_proxy::FrontProxyOptions;
pub use kubelets::KubeletOptions;
pub use local_store::in_process;
pub use server::{Options, ServeError, Server, serve};
pub use tls_limits::{TlsLimits, TlsLimitsError};
