//! Validation of the capacities of a device, and of the policies by which claims share them.
//!
//! Compat: policies count in whole numbers, because the feature gate DRAFractionalCapacityRange is
//! off unless kube-apiserver's minimum compatibility version is raised to 1.37.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks::NEGATIVE;
use values::quantity::Quantity;

use super::devices::check_max_items;

/// The maximum number of values that a policy lists. *Source*: the limits of the Kubernetes API.
const VALUES_MAX: usize = 10;

/// Validates one capacity of a device.
pub(super) fn validate(capacity: &At, is_shareable: bool, errors: &mut FieldErrors) {
    let policy = capacity.at("requestPolicy");
    if !policy.is_set() {
        return;
    }
    if !is_shareable {
        return policy.forbidden(errors, "allowMultipleAllocations must be true");
    }
    let total = read_quantity(&capacity.at("value")).unwrap_or_else(|| Quantity::from(0));
    let (values, range) = (policy.at("validValues"), policy.at("validRange"));
    let default = policy.at("default");
    match (!values.is_empty(), range.is_set(), read_quantity(&default)) {
        (true, true, _) => {
            let message = "exactly one policy can be specified, cannot specify \"validValues\" \
                           and \"validRange\" at the same time";
            policy.forbidden(errors, message);
        }
        (true, _, None) => default.required(errors, "required when validValues is defined"),
        (_, true, None) => default.required(errors, "required when validRange is defined"),
        (true, _, Some(default)) => validate_values(&values, &default, &total, errors),
        (_, true, Some(default)) => validate_range(&range, &default, &total, errors),
        (false, false, _) => {}
    }
}

fn validate_values(list: &At, default: &Quantity, total: &Quantity, errors: &mut FieldErrors) {
    // The values are not collected, because the length of the list has not been checked yet.
    let values = || list.items().filter_map(|it| Some((it, read_quantity(&it)?)));
    let mut previous: Option<Quantity> = None;
    for (at, value) in values() {
        if previous.is_some_and(|previous| previous > value) {
            at.invalid(errors, "values must be sorted in ascending order");
        }
        previous = Some(value);
    }
    let (mut seen, mut has_default) = (HashSet::new(), false);
    if check_max_items(list, VALUES_MAX, errors) {
        for (at, value) in values() {
            if value > *total {
                at.invalid(errors, format!("option is larger than capacity value: {total}"));
            }
            if !seen.insert(round_to_whole(&value)) {
                at.duplicate_as(errors, round_to_whole(&value).to_string());
            }
            has_default |= value == *default;
        }
    }
    if !has_default {
        let message = "default value is not valid according to the requestPolicy";
        list.invalid_as(errors, default.to_string(), message);
    }
}

fn validate_range(range: &At, default: &Quantity, total: &Quantity, errors: &mut FieldErrors) {
    let Some(min) = read_quantity(&range.at("min")) else {
        return range.at("min").required(errors, "required when validRange is defined");
    };
    let max = read_quantity(&range.at("max"));
    let mut reject = |field, value: &Quantity, message: &str, bound: &Quantity| {
        range.at(field).invalid_as(errors, value.to_string(), format!("{message}: {bound}"));
    };
    if min > *total {
        reject("min", &min, "min is larger than capacity value", total);
    }
    if *default < min {
        reject("default", default, "default is less than min", &min);
    }
    if let Some(max) = &max {
        if min > *max {
            reject("max", &min, "min is larger than max", max);
        }
        if max > total {
            reject("max", max, "max is larger than capacity value", total);
        }
        if default > max {
            reject("default", default, "default is more than max", max);
        }
    }
    let at = range.at("step");
    let Some(step) = read_quantity(&at) else { return };
    if step.is_zero() || step.is_negative() {
        return at.invalid(errors, "must be greater than zero");
    }
    let mut second = min.clone();
    second += &step;
    if second > *total {
        at.invalid(errors, format!("one step {second} is larger than capacity value: {total}"));
    }
    let all = [Some(default), Some(&min), max.as_ref(), Some(&step)];
    let mut are_countable = true;
    for (field, value) in ["default", "min", "max", "step"].into_iter().zip(all) {
        are_countable &= value.is_none_or(|it| check_countable(&range.at(field), it, errors));
    }
    for value in [Some(default), max.as_ref()].into_iter().flatten().filter(|_| are_countable) {
        let distance = round_to_whole(value) - round_to_whole(&min);
        if distance.checked_rem(round_to_whole(&step)) != Some(0) {
            let message = format!("value is not a multiple of a given step ({step}) from ({min})");
            at.invalid_as(errors, value.to_string(), message);
        }
    }
}

/// Checks that a quantity is not negative and fits in 64 bits, and returns whether it does.
fn check_countable(at: &At, value: &Quantity, errors: &mut FieldErrors) -> bool {
    let message = if value.is_negative() {
        NEGATIVE.to_owned()
    } else if Quantity::parse(&i64::MAX.to_string()).is_ok_and(|largest| *value > largest) {
        format!("must not be larger than {}", i64::MAX)
    } else {
        return true;
    };
    at.invalid_as(errors, value.to_string(), message);
    false
}

fn read_quantity(at: &At) -> Option<Quantity> {
    Quantity::parse(at.value.as_str()?).ok()
}

/// Rounds a quantity away from zero.
fn round_to_whole(value: &Quantity) -> i128 {
    let thousandths = value.amount().thousandths();
    (thousandths + 999 * thousandths.signum()) / 1000
}
