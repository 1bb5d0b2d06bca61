//! Validation of node taints, and of the effects that taints share with tolerations.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use schema::Value;
use values::formats;

/// Validates the effect of a taint or toleration.
pub(crate) fn validate_effect(at: &At, errors: &mut FieldErrors) {
    checks::one_of(at, errors, &["NoSchedule", "PreferNoSchedule", "NoExecute"]);
}

/// Validates the taints of a node. Each pair of key and effect must be unique.
pub(crate) fn validate(list: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for taint in list.items() {
        let key = taint.at("key");
        for fault in formats::qualified_name(key.text()) {
            key.invalid_as(errors, key.text(), fault);
        }
        let value = taint.text_of("value");
        let faults = formats::label_value(value);
        if !faults.is_empty() {
            taint.at("value").invalid_as(errors, value, faults.join(";"));
        }
        let taint_effect = taint.at("effect");
        if checks::required(&taint_effect, errors) {
            validate_effect(&taint_effect, errors);
        }
        if !seen.insert((key.text(), taint_effect.text())) {
            // Compat: the error shows the Go field names.
            let time = taint.at("timeAdded").value;
            let bad_value = format!(
                "{{\"Key\":{},\"Value\":{},\"Effect\":{},\"TimeAdded\":{time}}}",
                Value::from(key.text()),
                Value::from(value),
                Value::from(taint_effect.text()),
            );
            let message = "taints must be unique by key and effect pair";
            taint.duplicate_because(errors, BadValue::Raw(bad_value), message);
        }
    }
}
