//! Chooses a node for one pod. `cycle` runs the `plugins` and `extender`s of the pod's profile
//! (`config`), and the result is a `placement` or a `rejection` by each node.
//!
//! Must not know: how a decision is written to the API server.

pub(crate) mod config;
pub(crate) mod cycle;
pub(crate) mod extender;
pub(crate) mod objects;
pub(crate) mod placement;
pub(crate) mod plugins;
pub(crate) mod rejection;
pub(crate) mod volume_topology;
