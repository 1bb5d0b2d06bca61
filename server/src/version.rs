//! The versions that a member reports. Clients parse them, so they are plain numbers without a
//! suffix.

/// The version of etcd whose API Engram implements.
pub const ETCD_VERSION: &str = "3.7.3";
/// The cluster version. As in etcd, only its major and minor numbers are significant.
pub const CLUSTER_VERSION: &str = "3.7.0";
/// The storage version that etcd would report.
pub const STORAGE_VERSION: &str = "3.7.0";
/// The version of Engram.
pub const ENGRAM_VERSION: &str = env!("CARGO_PKG_VERSION");
