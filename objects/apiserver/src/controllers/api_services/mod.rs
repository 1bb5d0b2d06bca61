//! The controllers of APIServices: `local` registers this server's own group versions, `extensions`
//! follows the extension servers, and `availability` checks each extension server.

mod availability;
pub(crate) mod extensions;
pub(crate) mod local;
