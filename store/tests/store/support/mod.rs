//! Test support shared by this crate and `store/rocks`: a pair of stores that receive the same
//! entries, a reference model, random requests, and the golden script language.
#![expect(unreachable_pub, reason = "two crates include this module")]

pub mod check;
pub mod model;
pub mod process;
pub mod requests;
pub mod script;
pub mod script_arguments;
pub mod script_auth;
pub mod script_output;
pub mod session;
