//! Logs, commands and proxies through the API server: to a mock kubelet, and on simulated nodes.

mod cluster;
mod kubelets;
mod mock;
mod proxies;
mod simulated;
