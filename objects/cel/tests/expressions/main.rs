//! Tests of expressions against tables of expected results.

mod functions;
mod recorded_definitions;
mod upstream;
