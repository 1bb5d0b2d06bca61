//! Validation of node taints, and of the effects that taints share with tolerations.

use std::collections::HashSet;

use schema::Value;
use values::formats;

use crate::status::{BadValue, FieldErrors};
use crate::validation::at::At;
use crate::validation::checks;

/// Validates the effect of a taint or toleration.
pub(crate) fn effect(at: &At, errors: &mut FieldErrors) {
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
        let its_effect = taint.at("effect");
        if checks::required(&its_effect, errors) {
            effect(&its_effect, errors);
        }
        if !seen.insert((key.text(), its_effect.text())) {
            // Compat: the error shows the Go field names.
            let time = taint.at("timeAdded").value;
            let shown = format!(
                "{{\"Key\":{},\"Value\":{},\"Effect\":{},\"TimeAdded\":{time}}}",
                Value::from(key.text()),
                Value::from(value),
                Value::from(its_effect.text()),
            );
            let words = "taints must be unique by key and effect pair";
            taint.duplicate_because(errors, BadValue::Raw(shown), words);
        }
    }
}
