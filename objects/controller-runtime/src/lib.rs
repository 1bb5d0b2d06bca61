//! The parts that the controllers, the scheduler and the simulated nodes share: a client of the
//! Kubernetes API, informers, work queues, events and leader election.
//!
//! Start with [`controller`], the skeleton that connects them. ADR 25 explains why these parts are
//! not kube-runtime's.
//!
//! Must not know: any controller, the store, or the process that it runs in.

pub mod api;
pub mod clock;
pub mod connect;
pub mod context;
pub mod controller;
pub mod error;
pub mod health;
pub mod informer;
pub mod key;
pub mod leader;
pub mod message;
pub mod objects;
pub mod queue;
pub mod recorder;
pub mod times;

pub use instrumentation as metrics;
pub use kube::Client;
