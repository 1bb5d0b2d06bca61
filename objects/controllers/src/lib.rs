//! Controllers: what makes declared objects come true, as clients of the Kubernetes REST API and of
//! nothing else.
//!
//! Invariants: no controller reads a store, keeps state that a restart would miss, or polls. Each
//! listens to shared informers ([`Informer`]), puts keys on a de-duplicating queue ([`Queue`]), and
//! compares what is with what is declared, one key at a time (`reconcile_keys`).
//! Any API server will do: ours, or the real kube-apiserver.
//!
//! Must not know: the store, the wire of the API server, or which process it runs in.

pub mod access;
pub mod admission;
pub mod apps;
pub mod autoscaling;
pub mod batch;
pub mod connect;
pub mod core;
pub mod joining;
pub mod migration;
mod names;
pub mod network;
pub mod node;
pub mod options;
pub mod policy;
pub mod resource;
pub mod run;
pub mod runtime;
pub mod scheduler;
pub mod simulated_nodes;
pub mod storage;
pub mod table;

pub use kube::Client;
pub use options::Options;
pub use run::{run, run_campaigning};
pub use runtime::accounts::AnonymousClient;
pub use runtime::context::Context;
pub use runtime::error::{Error, ReconcileResult};
pub use runtime::health::Health;
pub use runtime::informer::{Change, Informer, InformerKind, Informers};
pub use runtime::key::ObjectKey;
pub use runtime::queue::Queue;
pub use runtime::recorder::Recorder;
pub use table::{CONTROLLERS, Controller};
