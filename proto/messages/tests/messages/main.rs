//! Tests of spliced responses and of status codes.

mod spliced;
mod status;
