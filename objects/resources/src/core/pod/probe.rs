//! Validation of a container's probes and lifecycle hooks: their handlers and their timing.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

use super::spec::PodContext;

/// Validates the liveness, readiness and startup probes of a container.
pub(super) fn validate_probes(container: &At, context: &PodContext, errors: &mut FieldErrors) {
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let probe = container.at(name);
        if !probe.is_set() {
            continue;
        }
        self::validate_probe(&probe, context, errors);
        let successes = probe.at("successThreshold");
        let grace = probe.at("terminationGracePeriodSeconds");
        if name == "readinessProbe" {
            if grace.is_set() {
                grace.invalid(errors, "must not be set for readinessProbes");
            }
        } else if successes.int() != 1 {
            successes.invalid_as(errors, successes.int(), "must be 1");
        }
    }
}

fn validate_probe(probe: &At, context: &PodContext, errors: &mut FieldErrors) {
    validate_handler(probe, context, errors);
    for field in [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ] {
        checks::non_negative(&probe.at(field), errors);
    }
    let grace = probe.at("terminationGracePeriodSeconds");
    if grace.is_set() && grace.int() <= 0 {
        grace.invalid(errors, "must be greater than 0");
    }
}

/// Validates the `postStart` and `preStop` hooks of a container.
pub(super) fn validate_lifecycle(lifecycle: &At, context: &PodContext, errors: &mut FieldErrors) {
    for event in ["postStart", "preStop"] {
        let event = lifecycle.at(event);
        if event.is_set() {
            validate_handler(&event, context, errors);
        }
    }
}

/// Validates the handler of a probe or lifecycle hook, which must specify exactly one action.
fn validate_handler(at: &At, context: &PodContext, errors: &mut FieldErrors) {
    let mut given = false;
    let at = at.of_any_type();
    for (field, check) in HANDLERS {
        let action = at.at(field);
        if !action.is_set() {
            continue;
        }
        if given {
            action.forbidden(errors, "may not specify more than 1 handler type");
        } else {
            check(&action, context, errors);
        }
        given = true;
    }
    if !given {
        at.required(errors, "must specify a handler type");
    }
}

type HandlerCheck = fn(&At, &PodContext, &mut FieldErrors);

const HANDLERS: [(&str, HandlerCheck); 5] = [
    ("exec", |action, _, errors| {
        checks::required(&action.at("command"), errors);
    }),
    ("httpGet", |action, _, errors| validate_http_get(action, errors)),
    ("tcpSocket", |action, _, errors| checks::port_number_or_name(&action.at("port"), errors)),
    ("grpc", |action, _, errors| checks::port_number(&action.at("port"), errors)),
    ("sleep", validate_sleep),
];

fn validate_http_get(action: &At, errors: &mut FieldErrors) {
    checks::required(&action.at("path"), errors);
    checks::port_number_or_name(&action.at("port"), errors);
    checks::one_of(&action.at("scheme"), errors, &["HTTP", "HTTPS"]);
    for header in action.at("httpHeaders").items() {
        let name = header.text_of("name");
        for fault in formats::header_name(name) {
            action.at("httpHeaders").invalid_as(errors, name, fault);
        }
    }
}

fn validate_sleep(action: &At, context: &PodContext, errors: &mut FieldErrors) {
    let Some(grace) = context.grace_seconds else { return };
    let seconds = action.at("seconds").int();
    if !(0..=grace).contains(&seconds) {
        let message =
            format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        action.invalid_as(errors, seconds, message);
    }
}
