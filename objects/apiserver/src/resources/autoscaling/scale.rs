//! Scale: the replica count of another object. A Scale is never stored as an object of its own.

use serde_json::json;

use crate::registry::kind::Kind;
use crate::resources::core::workload::columns::DESIRED;
use crate::tables::columns::{AGE, Column, NAME, Printer};
use crate::tables::read::integer;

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
