//! Label selectors: requirements on labels, all of which must hold.
//!
//! Invariant: requirements are sorted by key, the values of each are sorted and distinct, and every
//! key and value is a valid label key and value.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;

use super::parser::Parser;
use super::{Lookup, SelectorError};
use crate::formats;
use crate::quote::quoted;

/// Requirements on labels, all of which must hold. The default selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelSelector {
    requirements: Vec<Requirement>,
    /// Whether the selector matches no objects, which is the meaning of a null selector.
    nothing: bool,
}

/// The comparison operator of a selector requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// The label exists and has one of the values.
    In,
    /// The label is absent or has none of the values.
    NotIn,
    /// The `=` operator: like `In` with a single value.
    Equals,
    /// The `==` operator, a synonym of `=`.
    DoubleEquals,
    /// The `!=` operator: like `NotIn` with a single value.
    NotEquals,
    /// The label exists.
    Exists,
    /// The label is absent.
    DoesNotExist,
    /// The `>` operator: the label is an integer greater than the value.
    GreaterThan,
    /// The `<` operator: the label is an integer less than the value.
    LessThan,
}

/// One condition on one label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    key: String,
    operator: Operator,
    values: Vec<String>,
}

impl LabelSelector {
    /// Parses a selector string such as `a=b,c in (d,e),!f`. An empty string selects everything.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let mut parser = Parser::new(text);
        let mut requirements = parser.selector()?;
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Self { requirements, nothing: false })
    }

    /// Parses the object form of a selector, `{matchLabels, matchExpressions}`.
    ///
    /// As `meta/v1` specifies, `null` selects nothing and an empty object selects everything.
    pub fn from_object(object: &Value) -> Result<Self, SelectorError> {
        if object.is_null() {
            return Ok(Self::nothing());
        }
        let mut requirements = Vec::new();
        for (key, value) in object["matchLabels"].as_object().into_iter().flatten() {
            let value = value.as_str().unwrap_or_default().to_owned();
            requirements.push(Requirement::new(key, Operator::Equals, vec![value])?);
        }
        for expression in object["matchExpressions"].as_array().into_iter().flatten() {
            requirements.push(Requirement::from_object(expression)?);
        }
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Self { requirements, nothing: false })
    }

    /// Builds a selector that requires every given label pair, like the plain selector map of a
    /// Service.
    pub fn from_pairs<K: Into<String>, V: Into<String>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        let requirement = |(key, value): (K, V)| Requirement {
            key: key.into(),
            operator: Operator::Equals,
            values: vec![value.into()],
        };
        let mut requirements: Vec<_> = pairs.into_iter().map(requirement).collect();
        requirements.sort_by(|a, b| a.key.cmp(&b.key));
        Self { requirements, nothing: false }
    }

    /// Returns a selector that matches no object.
    pub fn nothing() -> Self {
        Self { requirements: Vec::new(), nothing: true }
    }

    /// Returns whether the selector matches every object.
    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty() && !self.nothing
    }

    /// Returns the selector's requirements, sorted by key.
    pub fn requirements(&self) -> &[Requirement] {
        &self.requirements
    }

    /// Returns whether the selector matches an object with these labels.
    pub fn matches<L: Lookup + ?Sized>(&self, labels: &L) -> bool {
        !self.nothing && self.requirements.iter().all(|requirement| requirement.matches(labels))
    }
}

/// Formats the selector in the canonical form that `parse` accepts.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, requirement) in self.requirements.iter().enumerate() {
            if i > 0 {
                f.write_str(",")?;
            }
            requirement.fmt(f)?;
        }
        Ok(())
    }
}

impl Requirement {
    /// Validates and creates a requirement. The caller must sort and deduplicate `values`.
    pub(super) fn new(
        key: &str,
        operator: Operator,
        values: Vec<String>,
    ) -> Result<Self, SelectorError> {
        check_key("key", key)?;
        let mut errors = operator.value_errors(&values);
        for (i, value) in values.iter().enumerate() {
            let wrong = formats::label_value(value);
            if !wrong.is_empty() {
                errors.push(invalid(&format!("values[{i}][{key}]"), value, &wrong.join("; ")));
            }
        }
        match errors.as_slice() {
            [] => Ok(Self { key: key.to_owned(), operator, values }),
            [one] => Err(SelectorError::new(one)),
            many => Err(SelectorError::new(format_args!("[{}]", many.join(", ")))),
        }
    }

    fn from_object(expression: &Value) -> Result<Self, SelectorError> {
        let name = expression["operator"].as_str().unwrap_or_default();
        let operator = Operator::from_label_selector_name(name).ok_or_else(|| {
            let name = quoted(name);
            SelectorError::new(format_args!("{name} is not a valid label selector operator"))
        })?;
        let values = expression["values"].as_array().into_iter().flatten();
        let values: BTreeSet<_> = values.filter_map(Value::as_str).map(str::to_owned).collect();
        let key = expression["key"].as_str().unwrap_or_default();
        Self::new(key, operator, values.into_iter().collect())
    }

    /// Returns the label key that the requirement applies to.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the requirement's operator.
    pub fn operator(&self) -> Operator {
        self.operator
    }

    /// Returns the sorted values that the label is compared with.
    pub fn values(&self) -> &[String] {
        &self.values
    }

    fn matches<L: Lookup + ?Sized>(&self, labels: &L) -> bool {
        self.operator.holds(labels.lookup(&self.key), &self.values)
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, values) = (&self.key, self.values.join(","));
        match self.operator {
            Operator::In => write!(f, "{key} in ({values})"),
            Operator::NotIn => write!(f, "{key} notin ({values})"),
            Operator::Equals => write!(f, "{key}={values}"),
            Operator::DoubleEquals => write!(f, "{key}=={values}"),
            Operator::NotEquals => write!(f, "{key}!={values}"),
            Operator::Exists => f.write_str(key),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::GreaterThan => write!(f, "{key}>{values}"),
            Operator::LessThan => write!(f, "{key}<{values}"),
        }
    }
}

impl Operator {
    /// Parses an operator name in a label selector's `matchExpressions`.
    pub fn from_label_selector_name(name: &str) -> Option<Self> {
        Some(match name {
            "In" => Self::In,
            "NotIn" => Self::NotIn,
            "Exists" => Self::Exists,
            "DoesNotExist" => Self::DoesNotExist,
            _ => return None,
        })
    }

    /// Parses an operator name in a node selector, which also supports `Gt` and `Lt`.
    pub fn from_node_selector_name(name: &str) -> Option<Self> {
        match name {
            "Gt" => Some(Self::GreaterThan),
            "Lt" => Some(Self::LessThan),
            _ => Self::from_label_selector_name(name),
        }
    }

    /// Returns whether a label satisfies this operator with these values. An absent label is
    /// `None`.
    pub fn holds(self, label: Option<&str>, values: &[String]) -> bool {
        let is_listed = |label: &str| values.iter().any(|value| value == label);
        let compared = || Some((label?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
        match self {
            Self::In | Self::Equals | Self::DoubleEquals => label.is_some_and(is_listed),
            Self::NotIn | Self::NotEquals => !label.is_some_and(is_listed),
            Self::Exists => label.is_some(),
            Self::DoesNotExist => label.is_none(),
            Self::GreaterThan => compared().is_some_and(|(label, value)| label > value),
            Self::LessThan => compared().is_some_and(|(label, value)| label < value),
        }
    }

    /// Returns errors if this operator has the wrong number of values, or needs integers and has
    /// other values.
    fn value_errors(self, values: &[String]) -> Vec<String> {
        let listed =
            || format!("[{}]", values.iter().map(|v| quoted(v)).collect::<Vec<_>>().join(","));
        let wrong = |reason: &str| vec![format!("values: Invalid value: {}: {reason}", listed())];
        match self {
            Self::In | Self::NotIn if values.is_empty() => {
                wrong("for 'in', 'notin' operators, values set can't be empty")
            }
            Self::Exists | Self::DoesNotExist if !values.is_empty() => {
                wrong("values set must be empty for exists and does not exist")
            }
            Self::GreaterThan | Self::LessThan => {
                let not_integer =
                    values.iter().enumerate().filter(|(_, v)| v.parse::<i64>().is_err());
                let reason = "for 'Gt', 'Lt' operators, the value must be an integer";
                not_integer.map(|(i, v)| invalid(&format!("values[{i}]"), v, reason)).collect()
            }
            _ => Vec::new(),
        }
    }
}

pub(super) fn check_key(path: &str, key: &str) -> Result<(), SelectorError> {
    let wrong = formats::qualified_name(key);
    if wrong.is_empty() {
        return Ok(());
    }
    Err(SelectorError(invalid(path, key, &wrong.join("; "))))
}

fn invalid(path: &str, value: &str, reason: &str) -> String {
    format!("{path}: Invalid value: {}: {reason}", quoted(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn selector_requires_all_match_labels_and_match_expressions() {
        let selector = LabelSelector::from_object(&json!({
            "matchLabels": {"app": "web"},
            "matchExpressions": [
                {"key": "tier", "operator": "In", "values": ["a", "b"]},
                {"key": "old", "operator": "DoesNotExist"},
            ],
        }));
        let selector = selector.expect("a selector");
        assert!(selector.matches(&json!({"app": "web", "tier": "b"})));
        assert!(!selector.matches(&json!({"app": "web"})));
        assert!(!selector.matches(&json!({"app": "web", "tier": "b", "old": ""})));
        for wrong in [
            json!({"key": "a", "operator": "In"}),
            json!({"key": "a", "operator": "Gt", "values": ["1"]}),
            json!({"key": "a b", "operator": "Exists"}),
        ] {
            let selector = json!({"matchExpressions": [wrong]});
            assert!(LabelSelector::from_object(&selector).is_err(), "{selector}");
        }
    }

    #[test]
    fn each_selector_operator_matches_as_documented() {
        let holds = |name: &str, label: Option<&str>, values: &[&str]| {
            let values: Vec<String> = values.iter().map(ToString::to_string).collect();
            Operator::from_node_selector_name(name).expect(name).holds(label, &values)
        };
        let (web, none) = (Some("web"), None);
        assert!(holds("In", web, &["db", "web"]) && !holds("In", web, &["db"]));
        assert!(!holds("In", none, &["web"]) && holds("NotIn", none, &["web"]));
        assert!(holds("NotIn", web, &["db"]) && !holds("NotIn", web, &["web"]));
        assert!(holds("Exists", web, &[]) && !holds("Exists", none, &[]));
        assert!(holds("DoesNotExist", none, &[]) && !holds("DoesNotExist", web, &[]));
        assert!(holds("Gt", Some("8"), &["4"]) && !holds("Gt", Some("4"), &["4"]));
        assert!(holds("Lt", Some("2"), &["4"]) && !holds("Lt", web, &["4"]));
        assert_eq!(Operator::from_node_selector_name("Unheard"), None);
    }
}
