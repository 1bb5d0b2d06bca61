//! The garbage collector and the namespace, pod garbage collection and resource quota controllers.

pub mod garbage;
pub mod namespace;
pub mod pod_collector;
pub mod quota;
