//! The interface through which `--local` uses the `engram cluster` of this machine.

use std::path::{Path, PathBuf};

use proto::admin::Finding;
use serde_json::Value;

/// The functions behind `--local`. Each gets the server's folder, if the user has named it.
#[derive(Clone, Copy)]
pub struct LocalCluster {
    /// Returns the administrator's access to the store.
    pub find_store: fn(Option<&Path>) -> Result<StoreAccess, String>,
    /// Runs all checks. The flag tells whether the details for a bundle are needed.
    pub diagnose: fn(Option<&Path>, bool) -> Result<Diagnosis, String>,
}

/// The endpoints of a store with mutual TLS, and the files for calling it.
pub struct StoreAccess {
    /// The client URLs, with this machine's first.
    pub endpoints: Vec<String>,
    /// The CA of the members.
    pub ca: PathBuf,
    /// The client's certificate and its key.
    pub identity: PathBuf,
}

/// The result of examining a cluster.
#[derive(Default)]
pub struct Diagnosis {
    /// The results of all checks.
    pub findings: Vec<Finding>,
    /// The sections of a bundle, without secrets and stored values.
    pub details: Value,
}
