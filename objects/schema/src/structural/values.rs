//! Validates an object against its structural schema.
//!
//! *Source*: kube-openapi's `validation/validate`, whose messages users see. When several
//! alternatives fail, it reports the alternative that passed the most checks, so checks are counted
//! the same way here.
//!
//! Invariant: an invalid value that an update leaves unchanged is not an error (ratcheting).
//!
//! Must not know: the rules for object metadata.

use std::collections::{HashMap, HashSet};

use super::faults::Faults;
use super::numbers::{Number, go_text, is_integral, truncated};
use super::{
    AdditionalProperties, Fault, FaultKind, Limits, SchemaPath, StructuralSchema, formats,
};
use crate::Value;
use crate::types::{ListType, Name};

impl StructuralSchema {
    /// Returns the validation errors of a value. `old` is the previous value in an update. Error
    /// paths start with `root`.
    #[must_use]
    pub fn validate(&self, root: &str, value: &Value, old: Option<&Value>) -> Vec<Fault> {
        let old = old.map(|value| OldValue { value, schema: self });
        let mut faults =
            self.check_with_ratcheting(&SchemaPath::Root(""), value, old).faults.into_vec();
        let mut seen = HashSet::new();
        faults.retain(|fault| seen.insert(fault.clone()));
        if !root.is_empty() {
            for fault in &mut faults {
                let separator = if fault.path.is_empty() { "" } else { "." };
                fault.path = format!("{root}{separator}{}", fault.path);
            }
        }
        faults
    }

    /// Validates a value, ignoring its errors if the value is unchanged from the old one.
    fn check_with_ratcheting(
        &self,
        at: &SchemaPath<'_>,
        value: &Value,
        old: Option<OldValue<'_>>,
    ) -> ValidationOutcome {
        let mut outcome = self.check(at, value, old);
        if !outcome.faults.is_empty() && old.is_some_and(|old| old.value == value) {
            outcome = ValidationOutcome { passes: outcome.passes, ..ValidationOutcome::default() };
        }
        outcome
    }

    fn check(
        &self,
        at: &SchemaPath<'_>,
        value: &Value,
        old: Option<OldValue<'_>>,
    ) -> ValidationOutcome {
        static NONE: std::sync::LazyLock<Limits> = std::sync::LazyLock::new(Limits::default);
        let limits = self.limits.as_deref().unwrap_or(&NONE);
        let mut outcome = ValidationOutcome::default();
        let has_type = !self.types().is_empty() || !limits.format.is_empty();
        if value.is_null() {
            outcome.add(self.type_fault(limits, at, value));
            outcome.add(check_enum(limits, at, value));
            return outcome;
        }
        if has_type {
            let fault = self.type_fault(limits, at, value);
            outcome.passes += if fault.is_none() { 2 } else { 1 };
            outcome.add(fault);
        }
        outcome.merge(check_alternatives(limits, at, value, old));
        outcome.passes += 1;
        match value {
            Value::String(text) => {
                outcome.passes += 1;
                outcome.add(text_fault(limits, at, text));
                if !limits.format.is_empty() && formats::find_check(&limits.format).is_some() {
                    outcome.passes += 1;
                    outcome.add(format_fault(limits, at, text));
                }
            }
            Value::Number(_) => {
                outcome.passes += 2;
                if let Some(number) = Number::of(value) {
                    self.number_faults(limits, at, value, number)
                        .into_iter()
                        .for_each(|fault| outcome.add(Some(fault)));
                }
            }
            Value::Array(items) => {
                outcome.passes += 2;
                self.check_items(limits, at, items, old, &mut outcome);
            }
            _ => {}
        }
        outcome.passes += 1;
        outcome.add(check_enum(limits, at, value));
        if let Value::Object(map) = value {
            outcome.passes += 1;
            self.check_members(limits, at, map, old, &mut outcome);
        }
        outcome.passes += 1;
        outcome
    }

    fn types(&self) -> &'static [&'static str] {
        if self.is_int_or_string {
            return &["integer", "string"];
        }
        match self.kind.as_str() {
            "object" => &["object"],
            "array" => &["array"],
            "string" => &["string"],
            "integer" => &["integer"],
            "number" => &["number"],
            "boolean" => &["boolean"],
            _ => &[],
        }
    }

    fn type_fault(&self, limits: &Limits, at: &SchemaPath<'_>, value: &Value) -> Option<Fault> {
        let (types, format) = (self.types(), limits.format.as_str());
        let has = |name: &str| types.contains(&name);
        let (found, own_format) = match value {
            Value::Null if types.is_empty() || self.is_nullable => return None,
            Value::Null => ("null", ""),
            Value::Bool(_) => ("boolean", ""),
            Value::String(_) => ("string", ""),
            Value::Array(_) => ("array", ""),
            Value::Object(_) => ("object", ""),
            Value::Number(_) => match Number::of(value) {
                Some(Number::Integer(_)) => ("integer", "int64"),
                _ => ("number", "float64"),
            },
        };
        let is_number = has("number") || has("integer");
        let fits = has(found)
            || (found == "integer" && has("number"))
            || (found == "number"
                && has("integer")
                && Number::of(value).is_some_and(|number| is_integral(number.as_float())));
        let is_text = matches!(value, Value::String(_) | Value::Array(_));
        if !format.is_empty() && !value.is_null() {
            if is_text && !is_number {
                return None;
            }
            if !is_text && !fits && own_format != format {
                return Some(wrong_type(at, format, own_format));
            }
        }
        (!fits).then(|| {
            let is_either = has("integer") && has("string");
            let kind = if is_either { FaultKind::NotIntOrString } else { FaultKind::InvalidType };
            Fault { kind, ..wrong_type(at, &types.join(","), found) }
        })
    }

    fn number_faults(
        &self,
        limits: &Limits,
        at: &SchemaPath<'_>,
        value: &Value,
        number: Number,
    ) -> Vec<Fault> {
        let mut faults = Vec::new();
        if let Some(fault) = self.range_fault(limits, at, number) {
            faults.push(fault);
        }
        if let Some(factor) = limits.multiple_of {
            let fits = match number {
                Number::Integer(value) => value % truncated(factor).max(1) == 0,
                Number::Float(value) if factor < 1.0 => is_integral(1.0 / factor * value),
                Number::Float(value) => is_integral(value / factor),
            };
            let is_factor = match number {
                Number::Integer(_) => truncated(factor) > 0,
                Number::Float(_) => factor > 0.0,
            };
            if !is_factor {
                // Compat: for an integer value, the factor is truncated too.
                let (path, factor) = (at.text(), format_bound(number, factor));
                let detail =
                    format!("factor MultipleOf declared for {path} must be positive: {factor}");
                faults.push(Fault::invalid(at, display_factor(number, limits), detail));
            } else if !fits {
                faults.push(should_be(
                    at,
                    value,
                    &format!("a multiple of {}", format_bound(number, factor)),
                ));
            }
        }
        if let Some(minimum) = limits.minimum {
            let fits = fits_bound(number, minimum, limits.is_minimum_excluded, true);
            if !fits {
                let or_equal = if limits.is_minimum_excluded { "" } else { "or equal to " };
                let expectation =
                    format!("greater than {or_equal}{}", format_bound(number, minimum));
                faults.push(should_be(at, value, &expectation));
            }
        }
        if let Some(maximum) = limits.maximum {
            let fits = fits_bound(number, maximum, limits.is_maximum_excluded, false);
            if !fits {
                let or_equal = if limits.is_maximum_excluded { "" } else { "or equal to " };
                let expectation = format!("less than {or_equal}{}", format_bound(number, maximum));
                faults.push(should_be(at, value, &expectation));
            }
        }
        faults
    }

    /// Returns an error if a number is out of range for its type and format.
    fn range_fault(&self, limits: &Limits, at: &SchemaPath<'_>, number: Number) -> Option<Fault> {
        let format = limits.format.as_str();
        let fits = match (self.kind.as_str(), format, number) {
            ("integer", "int32", Number::Integer(value)) => i32::try_from(value).is_ok(),
            ("integer", "int32", Number::Float(value)) => {
                is_integral(value) && i32::try_from(truncated(value)).is_ok()
            }
            ("integer", _, Number::Float(value)) => is_integral(value),
            ("number", "float", number) => number.as_float().abs() <= f64::from(f32::MAX),
            _ => true,
        };
        if fits {
            return None;
        }
        let format = match format {
            "" => "(default format)".to_owned(),
            format => format!("with format {format}"),
        };
        let detail =
            format!("Checked value must be of type {} {format} in {}", self.kind, at.text());
        Some(Fault::invalid(&SchemaPath::Root(""), "", detail))
    }

    fn check_items(
        &self,
        limits: &Limits,
        at: &SchemaPath<'_>,
        items: &[Value],
        old: Option<OldValue<'_>>,
        outcome: &mut ValidationOutcome,
    ) {
        if let Some(schema) = self.items() {
            let old = old.and_then(OldValue::elements);
            for (index, item) in items.iter().enumerate() {
                if outcome.faults.is_full() {
                    return;
                }
                let old = old.as_ref().and_then(|old| old.find(item));
                outcome.merge(schema.check_with_ratcheting(&at.index(index), item, old));
            }
        }
        let count = i64::try_from(items.len()).unwrap_or(i64::MAX);
        if let Some(least) = limits.items_min.filter(|least| count < *least) {
            let detail = format!("{} in body should have at least {least} items", at.text());
            outcome.add(Some(Fault::invalid(at, count, detail)));
        }
        if let Some(most) = limits.items_max.filter(|most| count > *most) {
            outcome.add(Some(too_many(at, count, most)));
        }
    }

    fn check_members(
        &self,
        limits: &Limits,
        at: &SchemaPath<'_>,
        map: &serde_json::Map<String, Value>,
        old: Option<OldValue<'_>>,
        outcome: &mut ValidationOutcome,
    ) {
        let count = i64::try_from(map.len()).unwrap_or(i64::MAX);
        if let Some(least) = limits.properties_min.filter(|least| count < *least) {
            let detail = format!("{} in body should have at least {least} properties", at.text());
            outcome.add(Some(Fault::invalid(at, count, detail)));
        }
        if let Some(most) = limits.properties_max.filter(|most| count > *most) {
            outcome.add(Some(too_many(at, count, most)));
        }
        for (name, value) in map {
            if outcome.faults.is_full() {
                return;
            }
            let place = at.field(name);
            let schema = match (self.properties.get(name.as_str()), &self.additional) {
                (Some(schema), _) => schema,
                (None, AdditionalProperties::Of(schema)) => schema,
                (None, AdditionalProperties::Any(false)) => {
                    let detail = format!("{}.{name} in body is a forbidden property", at.text());
                    outcome.add(Some(Fault::invalid(at, name.as_str(), detail)));
                    continue;
                }
                _ => continue,
            };
            // Compat: `kind` and `apiVersion` are never ratcheted, because the old and new object
            // may have different versions.
            let is_type =
                matches!(at, SchemaPath::Root("")) && ["kind", "apiVersion"].contains(&&**name);
            let old = old.filter(|_| !is_type).and_then(|old| old.member(name));
            outcome.merge(schema.check_with_ratcheting(&place, value, old));
        }
        for name in &limits.required {
            if !map.contains_key(name.as_str()) {
                outcome.add(Some(Fault::required(&at.field(name), "")));
            }
        }
    }
}

/// The previous value of a field, with the schema that identifies its list elements.
#[derive(Clone, Copy)]
struct OldValue<'a> {
    value: &'a Value,
    schema: &'a StructuralSchema,
}

impl<'a> OldValue<'a> {
    fn member(self, name: &str) -> Option<Self> {
        let schema = self.schema.member(name)?;
        Some(Self { value: self.value.get(name)?, schema })
    }

    /// Indexes the old list elements by their keys. Only lists of type `map` have keys.
    fn elements(self) -> Option<OldElements<'a>> {
        let ListType::Map(keys) = &self.schema.list else { return None };
        // Order: if several elements have the same key, the first one wins.
        let items = self.value.as_array()?.iter().rev();
        let by_key = items.map(|item| (key_of(keys, item), item)).collect();
        Some(OldElements { keys, by_key, schema: self.schema.items()? })
    }
}

/// The previous elements of a list of type `map`, indexed by key.
struct OldElements<'a> {
    keys: &'a [Name],
    by_key: HashMap<Vec<Option<&'a Value>>, &'a Value>,
    schema: &'a StructuralSchema,
}

impl<'a> OldElements<'a> {
    fn find(&self, new: &'a Value) -> Option<OldValue<'a>> {
        let value = self.by_key.get(&key_of(self.keys, new))?;
        Some(OldValue { value, schema: self.schema })
    }
}

fn key_of<'a>(keys: &[Name], element: &'a Value) -> Vec<Option<&'a Value>> {
    keys.iter().map(|key| element.get(&**key)).collect()
}

/// The result of a validation: the errors and the number of checks that passed.
#[derive(Default)]
struct ValidationOutcome {
    faults: Faults,
    passes: usize,
}

impl ValidationOutcome {
    fn add(&mut self, fault: Option<Fault>) {
        self.faults.extend(fault);
    }

    fn merge(&mut self, other: Self) {
        self.passes += other.passes;
        self.faults.extend(other.faults.into_vec());
    }
}

/// Validates a value against `allOf`, `anyOf`, `oneOf` and `not`.
fn check_alternatives(
    limits: &Limits,
    at: &SchemaPath<'_>,
    value: &Value,
    old: Option<OldValue<'_>>,
) -> ValidationOutcome {
    let mut outcome = ValidationOutcome { passes: 1, ..ValidationOutcome::default() };
    let violation = |rule: &str| {
        let detail = format!("{} must {rule}", values::quote::quoted(&at.text()));
        Some(Fault::invalid(&SchemaPath::Root(""), "", detail))
    };
    if !limits.any_of.is_empty() {
        let (valid, best) = try_each(&limits.any_of, at, value, old, true);
        if valid == 0 {
            outcome.add(violation("validate at least one schema (anyOf)"));
        }
        outcome.merge(best);
    }
    if !limits.one_of.is_empty() {
        let (valid, best) = try_each(&limits.one_of, at, value, old, false);
        let found = match valid {
            0 => "Found none valid".to_owned(),
            valid => format!("Found {valid} valid alternatives"),
        };
        if valid != 1 {
            outcome.add(violation(&format!("validate one and only one schema (oneOf). {found}")));
        }
        if valid < 2 {
            outcome.merge(best);
        }
    }
    if !limits.all_of.is_empty() {
        let all: Vec<_> = limits.all_of.iter().map(|one| one.check(at, value, old)).collect();
        let valid = all.iter().filter(|one| one.faults.is_empty()).count();
        all.into_iter().for_each(|one| outcome.merge(one));
        if valid != limits.all_of.len() {
            let none = if valid == 0 { ". None validated" } else { "" };
            outcome.add(violation(&format!("validate all the schemas (allOf){none}")));
        }
    }
    if let Some(not) = &limits.not
        && not.check(at, value, old).faults.is_empty()
    {
        outcome.add(violation("not validate the schema (not)"));
    }
    outcome
}

/// Returns the number of alternatives that match, and the result of the first match. If none
/// matches, returns the result of the alternative that passed the most checks.
fn try_each(
    schemas: &[StructuralSchema],
    at: &SchemaPath<'_>,
    value: &Value,
    old: Option<OldValue<'_>>,
    only_first: bool,
) -> (usize, ValidationOutcome) {
    let (mut valid, mut best) = (0, None::<ValidationOutcome>);
    for schema in schemas {
        let outcome = schema.check(at, value, old);
        if outcome.faults.is_empty() {
            valid += 1;
            if valid == 1 {
                best = Some(outcome);
            }
            if only_first {
                break;
            }
        } else if valid == 0 && best.as_ref().is_none_or(|best| outcome.passes > best.passes) {
            best = Some(outcome);
        }
    }
    (valid, best.unwrap_or_default())
}

fn wrong_type(at: &SchemaPath<'_>, wanted: &str, found: &str) -> Fault {
    let quoted = values::quote::quoted(found);
    let detail = format!("{} in body must be of type {wanted}: {quoted}", at.text());
    Fault::new(at, FaultKind::InvalidType, Some(found.into()), detail)
}

fn too_many(at: &SchemaPath<'_>, count: i64, most: i64) -> Fault {
    let plural = if most == 1 { "" } else { "s" };
    let detail = format!("must have at most {most} item{plural}");
    Fault::new(at, FaultKind::TooMany, Some(count.into()), detail)
}

/// Checks that a value is listed in the schema's `enum`.
fn check_enum(limits: &Limits, at: &SchemaPath<'_>, value: &Value) -> Option<Fault> {
    let is_same = |allowed: &Value| match (Number::of(allowed), Number::of(value)) {
        (Some(one), Some(other)) => one.as_float().total_cmp(&other.as_float()).is_eq(),
        _ => !allowed.is_null() && allowed == value,
    };
    if limits.allowed.is_empty() || limits.allowed.iter().any(is_same) {
        return None;
    }
    let display = |allowed: &Value| match allowed {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    Some(Fault::unsupported(at, value.clone(), limits.allowed.iter().map(display)))
}

/// Checks `maxLength`, `minLength` and `pattern`. Compat: only the first failure is reported.
fn text_fault(limits: &Limits, at: &SchemaPath<'_>, text: &str) -> Option<Fault> {
    if limits.length_max.is_none() && limits.length_min.is_none() && limits.pattern.is_none() {
        return None;
    }
    let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    if let Some(most) = limits.length_max.filter(|most| length > *most) {
        let plural = if most == 1 { "" } else { "s" };
        let detail = format!("may not be more than {most} byte{plural}");
        return Some(Fault::new(at, FaultKind::TooLong, None, detail));
    }
    if let Some(least) = limits.length_min.filter(|least| length < *least) {
        let detail = format!("{} in body should be at least {least} chars long", at.text());
        return Some(Fault::invalid(at, text, detail));
    }
    let detail = match limits.pattern.as_ref()? {
        Ok(pattern) if pattern.is_match(text) => return None,
        Ok(pattern) => format!("{} in body should match '{}'", at.text(), pattern.as_str()),
        Err(error) => format!("{} in body has an invalid pattern: {error}", at.text()),
    };
    Some(Fault::invalid(at, text, detail))
}

fn format_fault(limits: &Limits, at: &SchemaPath<'_>, text: &str) -> Option<Fault> {
    let fits = formats::find_check(&limits.format).is_none_or(|fits| fits(text));
    if fits {
        return None;
    }
    let display = values::quote::quoted(text);
    let detail = format!("{} in body must be of type {}: {display}", at.text(), limits.format);
    Some(Fault::new(at, FaultKind::InvalidType, Some(text.into()), detail))
}

fn fits_bound(number: Number, bound: f64, is_excluded: bool, is_least: bool) -> bool {
    let order = match number {
        Number::Integer(value) => value.cmp(&truncated(bound)),
        Number::Float(value) => value.total_cmp(&bound),
    };
    if order.is_eq() { !is_excluded } else { order.is_gt() == is_least }
}

/// Builds the error for a number that violates a constraint.
fn should_be(at: &SchemaPath<'_>, value: &Value, expectation: &str) -> Fault {
    Fault::invalid(at, value.clone(), format!("{} in body should be {expectation}", at.text()))
}

/// Returns the `multipleOf` factor as displayed in the error for a non-positive factor.
fn display_factor(number: Number, limits: &Limits) -> Value {
    let factor = limits.multiple_of.unwrap_or_default();
    match number {
        Number::Integer(_) => truncated(factor).into(),
        Number::Float(_) => factor.into(),
    }
}

/// Formats a bound for an error message, truncating it if the validated number is an integer.
fn format_bound(number: Number, bound: f64) -> String {
    match number {
        Number::Integer(_) => truncated(bound).to_string(),
        Number::Float(_) => go_text(bound),
    }
}
