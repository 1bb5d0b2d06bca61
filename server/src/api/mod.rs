//! The API of a member: its listeners, gRPC services and HTTP pages.
//!
//! Each module imports only modules that are listed below it:
//!
//! | module | purpose |
//! |---|---|
//! | `listeners`, `in_process` | take requests from sockets, or from the same process |
//! | `dispatch` | separates gRPC calls from other HTTP requests |
//! | `http` | serves health, version, the console and the JSON gateway |
//! | `metrics` | renders `/metrics` |
//! | `grpc` | routes a call to its service, and counts the result |
//! | `services` | implements etcd's services over a member |
//! | `connection_info`, `plain_error` | definitions that the modules above share |

pub(crate) mod connection_info;
mod dispatch;
mod grpc;
pub(crate) mod http;
pub(crate) mod in_process;
pub(crate) mod listeners;
pub(crate) mod metrics;
mod plain_error;
mod services;

pub use services::admin::enable_overview;
