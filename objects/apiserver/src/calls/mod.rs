//! Calls that go out: to the server that a configuration names, by URL or by a Service.
//!
//! A [`Destination`] says where a call goes and whom to believe there, a [`Caller`] makes it over
//! kept-alive connections and reads no more of the answer than its limit. A [`Relay`] passes
//! the requests of clients on, and a [`NodeCaller`] does so to nodes and pods. No proxy is used.
//!
//! Invariants: a call reaches the host of its destination and no other; redirects are answers,
//! they are not followed; the time and the size of an answer are bounded.
//!
//! Must not know: what is asked, or how services are stored ([`FindEndpoint`]).

mod body;
mod caller;
mod destination;
mod error;
mod line;
mod nodes;
mod relay;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod trust;

pub(crate) use body::CallBody;
pub(crate) use caller::{CallAnswer, CallLimits, Caller};
pub(crate) use destination::{Destination, FindEndpoint, ServicePort, host_and_port};
pub(crate) use error::CallError;
pub(crate) use line::TCP_KEEPALIVE;
pub(crate) use nodes::{Backend, NodeCaller};
pub(crate) use relay::Relay;
