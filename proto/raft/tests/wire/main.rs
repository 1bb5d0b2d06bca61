//! Tests of the encoding of messages, in the log and on the network.

mod fields;
mod log_bytes;
mod nesting;
