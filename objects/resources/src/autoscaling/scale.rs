//! Scale: the replica count of another object. A Scale is never stored as an object of its own.

use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::integer;
use registry::kind::Kind;
use serde_json::json;

use crate::core::workload::columns::DESIRED;

/// The definition of the Scale kind.
pub(crate) const KIND: Kind = Kind { printer: COLUMNS, ..Kind::of("autoscaling", "Scale") };

const COLUMNS: Printer = Printer::of(&[
    Column { format: "", ..NAME },
    DESIRED,
    Column::integer("Available", "The current number of pods.", |object, _| {
        json!(integer(object, "status.replicas"))
    }),
    AGE,
]);
