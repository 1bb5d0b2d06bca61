//! The rules and columns that ReplicationController shares with the workloads of other groups.

pub(crate) mod columns;
pub(crate) mod replicas;
pub(crate) mod template;
