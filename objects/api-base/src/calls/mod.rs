//! Outgoing calls to servers that a configuration names by URL or by Service.
//!
//! A [`Destination`] defines the target of a call and the CAs to trust. A [`Caller`] sends the call
//! over pooled connections and limits the size of the response. A [`Relay`] proxies client requests
//! to a Service, and a [`NodeCaller`] proxies them to nodes and pods. A [`UrlClient`] calls a URL
//! that the operator configures. The only proxies are the [`EgressProxies`].
//!
//! Invariants: a call reaches only the host of its destination. Redirects are returned as responses
//! and never followed. The duration and the size of a response are bounded.
//!
//! Must not know: the content of requests, or how services are stored ([`FindEndpoint`]).

mod body;
mod caller;
mod connector;
mod destination;
mod egress;
mod error;
mod identity;
mod nodes;
mod relay;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod trust;

pub use body::CallBody;
pub use caller::{CallLimits, CallResponse, Caller, UrlClient};
pub use connector::TCP_KEEPALIVE;
pub use destination::{Destination, FindEndpoint, ServicePort, host_and_port};
pub use egress::{EgressNetwork, EgressProxies, EgressProxy};
pub use error::CallError;
pub use identity::{CallCredentials, CredentialsByHost};
pub use nodes::{Backend, NodeCaller};
pub use relay::Relay;
