//! The extreme values of each type.
//!
//! Must not know: any kind, or how a value is sent.

use schema::types::Shape;
use serde_json::{Value, json};

use crate::fields::FieldPath;
use crate::fields::items::{ItemVariant, fill_collection};

/// The length of a long list or map. The `cost` suite sends much longer ones.
const LONG: usize = 200;

const INT32: &[&str] = &["-2147483648", "-1", "0", "65535", "2147483647"];
/// 9223372036 and its successor lie around the largest number of seconds that fits 64 bits of
/// nanoseconds. 253402300799 is the last second of the year 9999.
const INT64: &[&str] = &[
    "-9223372036854775808",
    "-1",
    "0",
    "2147483647",
    "4294967296",
    "9223372036",
    "9223372037",
    "253402300799",
    "9223372036854775807",
];
const FLOATS: &[&str] = &["-1.7976931348623157e308", "0", "5e-324", "1.7976931348623157e308"];
/// The offsets move two of these times out of the years 0 to 9999.
const TIMES: &[&str] = &[
    r#""0000-01-01T00:00:00+23:59""#,
    r#""0000-01-01T00:00:00Z""#,
    r#""0001-01-01T00:00:01Z""#,
    r#""1969-12-31T23:59:59Z""#,
    r#""2262-04-12T00:00:00Z""#,
    r#""9999-12-30T00:00:00Z""#,
    r#""9999-12-31T23:59:59Z""#,
    r#""9999-12-31T23:59:59-23:59""#,
];
const MICRO_TIMES: &[&str] = &[
    r#""0000-01-01T00:00:00.000000+23:59""#,
    r#""0000-01-01T00:00:00.000000Z""#,
    r#""1969-12-31T23:59:59.999999Z""#,
    r#""9999-12-31T23:59:59.999999Z""#,
    r#""9999-12-31T23:59:59.999999-23:59""#,
];
const DURATIONS: &[&str] = &[r#""-2562047h47m16s""#, r#""0s""#, r#""2562047h47m16.854775807s""#];
const QUANTITIES: &[&str] = &[
    r#""-9223372036854775808""#,
    r#""0""#,
    r#""1n""#,
    r#""1e-1000""#,
    r#""9223372036854775807m""#,
    r#""9223372036854775807""#,
    r#""8Ei""#,
    r#""170141183460469231731687303715884105727""#,
    r#""1e1000""#,
];
const INTS_OR_STRINGS: &[&str] = &[
    "-2147483648",
    "0",
    "2147483647",
    r#""""#,
    r#""0%""#,
    r#""100%""#,
    r#""2147483647%""#,
    r#""9223372036854775807%""#,
    r#""99999999999999999999%""#,
];
const TEXTS: &[&str] = &[
    r#""""#,
    r#""*""#,
    r#""..""#,
    r#""a/../b?c=%zz#d e""#,
    r#""\u0000\n\t\"\\$(a){{""#,
    r#""\u00e9\u202e\ud83d\ude00""#,
    r#""9223372036854775807""#,
    r#""0-2147483647""#,
];
const BYTES: &[&str] = &[r#""""#, r#""/wD+gA==""#];
const DOCUMENTS: &[&str] = &["{}", "[]", r#"{"":{"":[null,1e308,-9223372036854775808]}}"#];

/// Annotations that the controllers parse as numbers.
const NUMERIC_ANNOTATIONS: [&str; 7] = [
    "batch.kubernetes.io/job-completion-index",
    "batch.kubernetes.io/job-index-failure-count",
    "controller.kubernetes.io/pod-deletion-cost",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
];

/// A replacement for the ordinary value of a field.
#[derive(Clone)]
pub(super) enum Extreme {
    /// The unchanged example value, which shows whether the example is valid.
    Ordinary,
    /// A literal JSON value.
    Literal(&'static str),
    /// A string repeated the given number of times.
    Repeated(&'static str, usize),
    /// Objects nested to the given depth.
    Nested(usize),
    /// A list or map with the given number of items.
    Items(ItemVariant, usize),
    /// An extreme value in the elements of a list or map.
    Element(Box<Extreme>),
    /// An extreme text as a key of a map.
    Key(Box<Extreme>),
    /// This number in each of [`NUMERIC_ANNOTATIONS`].
    Annotations(&'static str),
}

impl Extreme {
    /// Returns the values to send for a field.
    pub(super) fn all_for(path: &FieldPath) -> Vec<Self> {
        let mut all = vec![Self::Ordinary];
        all.extend(Self::for_shape(&path.field().shape));
        if path.field().json == "annotations" {
            let numbers = ["-9223372036854775808", "2147483647", "9223372036854775807"];
            all.extend(numbers.map(Self::Annotations));
        }
        all
    }

    fn for_shape(shape: &Shape) -> Vec<Self> {
        let literals = |texts: &[&'static str]| texts.iter().copied().map(Self::Literal).collect();
        let elements = |of: &Shape| Self::for_shape(of).into_iter().map(Box::new);
        let long = Self::Items(ItemVariant::Valid, LONG);
        match shape {
            Shape::Bool => literals(&["true", "false"]),
            Shape::Int32 => literals(INT32),
            Shape::Int64 => literals(INT64),
            Shape::Float64 => literals(FLOATS),
            Shape::Time => literals(TIMES),
            Shape::MicroTime => literals(MICRO_TIMES),
            Shape::Duration => literals(DURATIONS),
            Shape::Quantity => literals(QUANTITIES),
            Shape::IntOrString => literals(INTS_OR_STRINGS),
            Shape::Bytes => [literals(BYTES), vec![Self::Repeated("AAAA", 5_000)]].concat(),
            Shape::Raw(_) => [literals(DOCUMENTS), vec![Self::Nested(120)]].concat(),
            Shape::Object(_) | Shape::SchemaOr(..) => literals(&["{}", "null"]),
            Shape::String => {
                // Names and messages are truncated at a byte count, possibly in the middle of a
                // character.
                let long = [("a", 63), ("a", 253), ("\u{20ac}", 2_000)];
                [literals(TEXTS), long.map(|(text, count)| Self::Repeated(text, count)).to_vec()]
                    .concat()
            }
            Shape::List(element) | Shape::WrappedList(element) => {
                let whole = [Self::Literal("[]"), long, Self::Items(ItemVariant::Duplicate, 3)];
                whole.into_iter().chain(elements(element).map(Self::Element)).collect()
            }
            Shape::Map(element) => [Self::Literal("{}"), long]
                .into_iter()
                .chain(elements(element).map(Self::Element))
                .chain(elements(&Shape::String).map(Self::Key))
                .collect(),
        }
    }

    /// Replaces the ordinary value of the field at `path`.
    pub(super) fn apply(&self, path: &FieldPath, value: &mut Value) {
        match self {
            Self::Ordinary => {}
            Self::Literal(text) => *value = serde_json::from_str(text).expect("a test parses it"),
            Self::Repeated(text, count) => *value = text.repeat(*count).into(),
            Self::Nested(depth) => *value = (0..*depth).fold(json!(1), |it, _| json!({"a": it})),
            Self::Items(variant, count) => fill_collection(path, value, *variant, *count),
            Self::Element(extreme) => match value {
                Value::Array(items) => items.iter_mut().for_each(|it| extreme.apply(path, it)),
                Value::Object(map) => map.values_mut().for_each(|it| extreme.apply(path, it)),
                _ => {}
            },
            Self::Key(extreme) => {
                let mut key = Value::Null;
                extreme.apply(path, &mut key);
                let element = value.as_object().and_then(|map| map.values().next().cloned());
                value[key.as_str().unwrap_or_default()] = element.unwrap_or_default();
            }
            Self::Annotations(number) => {
                for key in NUMERIC_ANNOTATIONS {
                    // The API server rejects a deletion cost that does not fit 32 bits.
                    if number.parse::<i32>().is_ok() || !key.ends_with("cost") {
                        value[key] = json!(number);
                    }
                }
            }
        }
    }
}

impl std::fmt::Display for Extreme {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ordinary => write!(formatter, "an ordinary value"),
            Self::Literal(text) => write!(formatter, "{text}"),
            Self::Repeated(text, count) => write!(formatter, "{count} times \"{text}\""),
            Self::Nested(depth) => write!(formatter, "{depth} nested objects"),
            Self::Items(variant, count) => write!(formatter, "{count} {variant} items"),
            Self::Element(extreme) => write!(formatter, "element {extreme}"),
            Self::Key(extreme) => write!(formatter, "key {extreme}"),
            Self::Annotations(number) => write!(formatter, "{number} in numeric annotations"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_literal_is_json() {
        let numbers = [INT32, INT64, FLOATS, QUANTITIES, INTS_OR_STRINGS];
        let others = [TIMES, MICRO_TIMES, DURATIONS, TEXTS, BYTES, DOCUMENTS];
        for text in [numbers.concat(), others.concat()].concat() {
            assert!(serde_json::from_str::<Value>(text).is_ok(), "{text}");
        }
    }
}
