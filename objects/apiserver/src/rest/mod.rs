//! The HTTP layer of the API server.
//!
//! A request passes through `connections` (TLS and HTTP) and `filters` (authentication, limits and
//! timeouts), then `verbs` for resources, `streams` for logs, exec and proxies, or `pages` for
//! other paths. `request_info`, `query` and `negotiate` parse its head, and `body` its body.
//! `response` builds the response, formatted by `lists`, `watches` and `shapes`. `proxy` forwards
//! requests to extension servers, using `forward`. `large` keeps large requests from blocking the
//! others. `in_process` replaces `connections` for clients in the same process.
//!
//! Must not know: how the store works, or the rules of a kind.

mod access_reviews;
mod auditing;
mod body;
mod certificate_expiry;
mod completion;
mod component_statuses;
mod connection_limits;
mod connections;
mod diagnostics;
mod discovery;
mod documents;
mod draining;
mod filters;
mod forward;
mod health;
mod in_process;
mod inflight;
mod known_apis;
mod large;
mod limits;
mod lists;
pub(crate) mod load;
mod metrics;
mod negotiate;
mod pages;
mod past;
mod process;
mod protobuf;
mod proxy;
mod query;
mod recheck;
mod request_info;
mod resource_request;
mod response;
mod reviews;
mod runtime_config;
mod shapes;
mod state;
mod streams;
mod token_review;
mod verbs;
mod warnings;
mod watch_turns;
mod watches;
mod websocket;
mod yaml;

pub use certificate_expiry::CertificateExpiries;
pub(crate) use connections::serve;
pub use connections::{Connections, accept_connections};
pub use diagnostics::{CheckResult, Diagnostics, serve_diagnostics};
pub(crate) use documents::Documents;
pub(crate) use draining::Draining;
pub use health::{Health, HealthCheck, Ping, StartupStep};
pub(crate) use health::{LogCheck, SHUTDOWN_CHECK};
pub use in_process::{InProcessConnection, InProcessService};
pub(crate) use inflight::InflightLimits;
pub(crate) use known_apis::{DEFINITIONS_CHECK, EXTENSIONS_CHECK};
pub(crate) use large::LargeRequests;
pub(crate) use metrics::ApiMetrics;
pub use pages::KUBERNETES_VERSION;
pub(crate) use past::PastViews;
pub use process::ProcessInfo;
pub(crate) use recheck::ClientTrust;
pub use recheck::DenyList;
pub use runtime_config::RuntimeConfig;
pub(crate) use state::ApiState;
pub(crate) use watch_turns::WatchTurns;
