//! CronJob: creates Jobs on a schedule.

use api_base::status::FieldErrors;
use api_base::tables::age::since;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, count, join_container_field, present_or, selector, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, fill_zero};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::cron::Schedule;

use super::job::{self, policies};
use crate::apps::workload;
use crate::core::pod;

/// The definition of the CronJob kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        drop_disabled_fields: |new, old| {
            edit::drop_disabled(new, old, "spec.jobTemplate.spec", &["scheduling"]);
            pod::drop_disabled_template_fields(new, old, "spec.jobTemplate.spec.template");
        },
        warnings,
        create: validate_create,
        update: |new, old, errors| validate_spec(&new.at("spec"), Some(&old.at("spec")), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        orphan_versions: &["v1beta1"],
        stored: ("batch", "v1"),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("batch", "CronJob")
};

/// The maximum length of a CronJob's name. It leaves space for the 11-byte suffix in the names of
/// its Jobs.
const NAME_BYTES_MAX: usize = 52;

fn default(object: &mut Value) {
    pod::default_template(object, "spec.jobTemplate.spec.template");
    edit::with(object, "spec.jobTemplate.spec", policies::default);
    let Some(spec) = ensure_object(object, "spec") else { return };
    fill_zero(spec, "concurrencyPolicy", "Allow");
    fill(spec, "suspend", false);
    fill(spec, "successfulJobsHistoryLimit", 3);
    fill(spec, "failedJobsHistoryLimit", 1);
}

fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    // Compat: kube-apiserver repeats `spec` in this path.
    const ZONE_IN_SCHEDULE: &str = "cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone \
        instead, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more \
        details";
    let mut warnings = if old.is_none() { pod::pod_name_warnings(new) } else { Vec::new() };
    if workload::is_new_generation(new, old) {
        warnings.extend(job::warn_size(&At::root(new).at("spec.jobTemplate.spec")));
        warnings.extend(pod::template_warnings(new, None, "spec.jobTemplate.spec.template"));
    }
    if edit::text(new, "spec.schedule").contains("TZ") {
        warnings.push(ZONE_IN_SCHEDULE.to_owned());
    }
    warnings
}

fn validate_create(object: &At, errors: &mut FieldErrors) {
    validate_spec(&object.at("spec"), None, errors);
    let name = object.at("metadata.name");
    if name.text().len() > NAME_BYTES_MAX {
        name.invalid(errors, "must be no more than 52 characters");
    }
}

fn validate_spec(spec: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let (schedule, zone) = (spec.at("schedule"), spec.at("timeZone"));
    if !schedule.is_empty() {
        validate_schedule(&schedule, &zone, old, errors);
    }
    checks::non_negative(&spec.at("startingDeadlineSeconds"), errors);
    if old.is_none_or(|old| old.at("timeZone").value != zone.value) {
        validate_time_zone(&zone, errors);
    }
    let policy = spec.at("concurrencyPolicy");
    checks::required_one_of(&policy, errors, &["Allow", "Forbid", "Replace"]);
    let template = spec.at("jobTemplate");
    let jobs = template.at("spec");
    job::validate_spec(&jobs, errors);
    if jobs.has("selector") {
        let selector = jobs.at("selector");
        let formatted = checks::format_selector(&selector);
        selector.invalid_as(errors, formatted, "`selector` will be auto-generated");
    }
    if jobs.at("manualSelector").flag() {
        jobs.at("manualSelector").not_supported(errors, &["nil", "false"]);
    }
    checks::non_negative(&spec.at("successfulJobsHistoryLimit"), errors);
    checks::non_negative(&spec.at("failedJobsHistoryLimit"), errors);
    if schedule.is_empty() {
        schedule.required(errors, "");
    }
}

fn validate_schedule(schedule: &At, zone: &At, old: Option<&At>, errors: &mut FieldErrors) {
    if let Err(fault) = Schedule::parse(schedule.text()) {
        schedule.invalid(errors, fault.to_string());
    }
    if !schedule.text().contains("TZ") {
        return;
    }
    if !old.is_some_and(|old| old.text_of("schedule").contains("TZ")) {
        let message = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        schedule.invalid(errors, message);
    } else if zone.is_set() {
        schedule.invalid(errors, "cannot use both timeZone field and TZ or CRON_TZ in schedule");
    }
}

fn validate_time_zone(zone: &At, errors: &mut FieldErrors) {
    if !zone.is_set() {
        return;
    }
    if zone.is_empty() {
        return zone.invalid(errors, "timeZone must be nil or non-empty string");
    }
    let is_valid_part = |part: &str| {
        part != "."
            && part != ".."
            && !part.starts_with('-')
            && (1..=14).contains(&part.len())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_+".contains(&byte))
    };
    if !zone.text().split('/').all(is_valid_part) {
        return zone.invalid(errors, format!("unknown time zone {}", zone.text()));
    }
    if zone.text().eq_ignore_ascii_case("local") {
        zone.invalid(
            errors,
            "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones",
        );
    }
    if let Err(fault) = values::zone::find(zone.text()) {
        zone.invalid(errors, fault.to_string());
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Schedule", "The schedule in cron format.", |object, _| {
        json!(text(object, "spec.schedule"))
    }),
    Column::string("Timezone", "The time zone of the schedule.", |object, _| {
        json!(present_or(object, "spec.timeZone", "<none>"))
    }),
    Column::boolean("Suspend", "Whether new runs are suspended.", |object, _| {
        json!(match at(object, "spec.suspend").as_bool() {
            Some(true) => "True",
            Some(false) => "False",
            None => "<unset>",
        })
    }),
    Column::integer("Active", "The number of running jobs.", |object, _| {
        json!(count(object, "status.active"))
    }),
    Column::string("Last Schedule", "When a job was last started.", |object, now| {
        match at(object, "status.lastScheduleTime") {
            Value::Null => json!("<none>"),
            time => json!(since(time, now)),
        }
    }),
    AGE,
    Column::string("Containers", "The names of the containers.", |object, _| {
        join_container_field(object, "spec.jobTemplate.spec.template", "name")
    })
    .wide(),
    Column::string("Images", "The images of the containers.", |object, _| {
        join_container_field(object, "spec.jobTemplate.spec.template", "image")
    })
    .wide(),
    Column::string("Selector", "The label selector for the pods of the jobs.", |object, _| {
        json!(selector(object, "spec.jobTemplate.spec.selector"))
    })
    .wide(),
]);
