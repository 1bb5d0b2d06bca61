//! The table columns of Jobs.

use api_base::tables::age::{human, read};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, integer, is_being_deleted, is_condition_true};
use jiff::Timestamp;
use schema::Value;
use serde_json::json;

use crate::core::workload::columns::{CONTAINERS, IMAGES, SELECTOR};

pub(crate) const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Status", "The status of the job.", |job, _| json!(job_status(job))),
    Column::string(
        "Completions",
        "The number of succeeded pods and of required completions.",
        |job, _| json!(completions(job)),
    ),
    Column::string("Duration", "How long the job ran, or has been running.", |job, now| {
        json!(job_duration(job, now))
    }),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
]);

fn job_status(job: &Value) -> &'static str {
    if is_condition_true(job, "Complete") {
        "Complete"
    } else if is_condition_true(job, "Failed") {
        "Failed"
    } else if is_being_deleted(job) {
        "Terminating"
    } else if is_condition_true(job, "Suspended") {
        "Suspended"
    } else if is_condition_true(job, "FailureTarget") {
        "FailureTarget"
    } else if is_condition_true(job, "SuccessCriteriaMet") {
        "SuccessCriteriaMet"
    } else {
        "Running"
    }
}

fn completions(job: &Value) -> String {
    let succeeded = integer(job, "status.succeeded");
    match (at(job, "spec.completions").as_i64(), integer(job, "spec.parallelism")) {
        (Some(desired), _) => format!("{succeeded}/{desired}"),
        (None, parallelism) if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn job_duration(job: &Value, now: Timestamp) -> String {
    let Some(start) = read(at(job, "status.startTime")) else { return String::new() };
    let end = read(at(job, "status.completionTime")).unwrap_or(now);
    human(end.duration_since(start))
}
