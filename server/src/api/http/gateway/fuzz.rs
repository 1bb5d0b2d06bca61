//! The fuzzing entry point: no body may cause a panic.

use std::sync::OnceLock;

use bytes::Bytes;
use prost_reflect::DescriptorPool;

use super::paths::GATEWAY_PATHS;
use super::read;
use super::scan::Scanner;
use super::schema::{MessageIndex, Schema};

/// The maximum size of one JSON value. *Units*: bytes.
const VALUE_BYTES_MAX: usize = 1024 * 1024;

/// Parses each JSON value in `body` as a request for the gateway path with index `path`.
pub fn fuzz_gateway(path: usize, body: &[u8]) {
    static INPUTS: OnceLock<(Schema, Vec<MessageIndex>)> = OnceLock::new();
    let (schema, inputs) = INPUTS.get_or_init(inputs);
    let mut scanner = Scanner::new(VALUE_BYTES_MAX);
    let mut rest = Bytes::copy_from_slice(body);
    while let Ok(Some(value)) = scanner.push(&mut rest) {
        let _ = read::message(schema, inputs[path % inputs.len()], &value);
    }
    if let Ok(Some(value)) = scanner.finish() {
        let _ = read::message(schema, inputs[path % inputs.len()], &value);
    }
}

fn inputs() -> (Schema, Vec<MessageIndex>) {
    let pool = DescriptorPool::decode(services::DESCRIPTORS)
        .expect("the descriptors come from the same build");
    let mut schema = Schema::default();
    let inputs =
        GATEWAY_PATHS.iter().map(|path| schema.add_method(&pool, path.service, path.method));
    let inputs = inputs.map(|found| found.expect("every path has a descriptor").0);
    let inputs = inputs.collect();
    (schema, inputs)
}
