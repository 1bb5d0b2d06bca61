//! Tests of in-process members that use real sockets and threads, as in production.

mod delegation;
mod members;
mod slow;
mod slow_link;
mod three;
