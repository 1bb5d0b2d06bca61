//! The client for webhooks that a kubeconfig file describes.
//!
//! `kubeconfig` reads the file, `client` sends requests and retries them, and `reviews` exchanges
//! reviews, whose results `cache` keeps. `admission_clients` provides them to admission plugins.
//!
//! Invariant: the calls in progress, their duration, their attempts, the size of a response and the
//! size of a cache are bounded. Must not know: what the result of a review means.

mod admission_clients;
mod cache;
mod client;
mod kubeconfig;
mod reviews;

pub use admission_clients::open_admission_clients;
pub(crate) use client::WebhookClient;
pub(crate) use reviews::ReviewClient;
pub use reviews::ReviewVersion;
