//! Tests of in-process members that use real sockets and threads, as in production.

mod line;
mod members;
mod slow;
mod three;
