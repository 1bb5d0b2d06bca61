//! Tests the API server's certificates, keys, certificate folder and connections.

mod admission_webhooks;
mod apiserver_flags;
mod audit_webhook;
mod authorization_file;
mod cert_dir;
mod connections;
mod distributions;
mod egress;
mod envtest;
mod fabric8;
mod front_proxy;
mod identities;
mod key_encodings;
mod login;
mod oidc;
mod oidc_provider;
mod review_webhooks;
mod rotation;
mod tuning;
mod unenforced;
