//! Tests of expressions against tables of expected results.

mod functions;
mod growth;
mod recorded_definitions;
mod upstream;
