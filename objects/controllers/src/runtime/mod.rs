//! What every controller is made of: informers, queues, workers, events and leader election.

pub mod accounts;
pub mod claim;
pub mod context;
pub mod discovery;
pub mod error;
pub mod expectations;
pub(crate) mod expiry;
pub mod informer;
pub mod key;
pub(crate) mod kinds;
pub mod leader;
pub(crate) mod lookup;
pub(crate) mod metadata_feed;
pub mod owned_pods;
pub mod ownership;
pub(crate) mod pauses;
pub mod pods;
pub mod queue;
pub mod recorder;
pub mod reflector;
pub(crate) mod requests;
pub mod selector;
pub mod tolerations;
pub(crate) mod wiring;
pub mod worker;
pub mod written;
