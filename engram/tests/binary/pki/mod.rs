//! Certificates, keys, the certificate folder and the connections of the API server.

mod cert_dir;
mod connections;
mod envtest;
mod fabric8;
mod identities;
mod key_encodings;
mod rig;
mod rotation;
mod x509;
