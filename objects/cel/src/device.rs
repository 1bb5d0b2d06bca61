//! The variable `device`, by which ResourceClaims and DeviceClasses select devices.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use values::quantity::Quantity;

use crate::shape::ShapeKind;
use crate::value::extension::{ExtensionValue, semver};
use crate::value::{Entries, Key};
use crate::{CompileError, Environment, Map, Program, Shape, Type, Value};

/// The maximum estimated cost of a selector. *Source*: the limits of the Kubernetes API.
const SELECTOR_COST_MAX: u64 = 1_000_000;

/// The reason why a new device selector is rejected.
#[derive(Debug, thiserror::Error)]
pub enum SelectorError {
    /// The expression does not compile.
    #[error("compilation failed: {0}")]
    Compile(CompileError),
    /// The expression has a result of this type.
    #[error("must evaluate to bool or the unknown type, not {0}")]
    ResultType(String),
    /// The estimated cost is too high.
    #[error("too complex, exceeds cost limit")]
    TooExpensive,
}

/// Checks a new device selector against the types and the largest sizes of a device's fields.
pub fn check_selector(expression: &str) -> Result<(), SelectorError> {
    static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| {
        let text = |bytes_max| Shape::bounded(ShapeKind::String, bytes_max);
        let map = |key, value| Shape::bounded(ShapeKind::ConstructedMap(key, value), 32);
        let by_domain = |of_type, size_max| {
            map(text(63), map(text(32), Shape::bounded(ShapeKind::Constructed(of_type), size_max)))
        };
        let fields = [
            ("driver", text(63)),
            ("allowMultipleAllocations", Shape::bounded(ShapeKind::Bool, 1)),
            ("attributes", by_domain(Type::Any, 64)),
            ("capacity", by_domain(Type::object("kubernetes.Quantity"), 0)),
        ];
        let shape = Shape::object("kubernetes.DRADevice", fields);
        let environment = Environment { sizes_only_paths: true, ..Environment::new() };
        environment.variable("device", &shape).sized_by(&shape).with_bindings()
    });
    let program = Program::compile(expression, &ENVIRONMENT).map_err(SelectorError::Compile)?;
    match program.result_type() {
        Type::Bool | Type::Any if program.cost_estimate().max <= SELECTOR_COST_MAX => Ok(()),
        Type::Bool | Type::Any => Err(SelectorError::TooExpensive),
        other => {
            Err(SelectorError::ResultType(other.to_string().replace("any", "google.protobuf.Any")))
        }
    }
}

/// The attributes or capacities of a device, by name. A name may begin with a domain and a slash.
pub type DeviceFields<'n> = Vec<(&'n str, Value<'static>)>;

/// Returns the environment in which stored device selectors are compiled. It accepts more than
/// [`check_selector`], because an earlier release stored selectors without checking them.
#[must_use]
pub fn environment() -> Environment {
    let by_domain = || Shape::map(Shape::map(Shape::any(), 32), 32);
    let fields = [
        ("driver", Shape::string()),
        ("allowMultipleAllocations", Shape::bool()),
        ("attributes", by_domain()),
        ("capacity", by_domain()),
    ];
    let shape = Shape::object("kubernetes.DRADevice", fields);
    Environment::new().variable("device", &shape).with_bindings()
}

/// Builds the value of `device`. A name without a domain belongs to the driver's domain.
#[must_use]
pub fn value(
    driver: &str,
    is_shareable: bool,
    attributes: DeviceFields<'_>,
    capacity: DeviceFields<'_>,
) -> Value<'static> {
    let by_domain = |fields: DeviceFields<'_>| {
        let mut domains: BTreeMap<&str, DeviceFields<'_>> = BTreeMap::new();
        for (name, value) in fields {
            let (domain, name) = name.split_once('/').unwrap_or((driver, name));
            domains.entry(domain).or_default().push((name, value));
        }
        let domains = domains.into_iter().map(|(domain, fields)| (domain, map(fields, None)));
        // Compat: an unknown domain is an empty map, not an error.
        map(domains.collect(), Some(map(Vec::new(), None)))
    };
    let fields = vec![
        ("driver", Value::text(driver)),
        ("allowMultipleAllocations", Value::Bool(is_shareable)),
        ("attributes", by_domain(attributes)),
        ("capacity", by_domain(capacity)),
    ];
    map(fields, None)
}

/// Parses a quantity into a CEL value; `None` if the text is invalid.
#[must_use]
pub fn quantity(text: &str) -> Option<Value<'static>> {
    Some(Value::Extended(ExtensionValue::Quantity(Arc::new(Quantity::parse(text).ok()?))))
}

/// Parses a semantic version into a CEL value; `None` if the text is invalid.
#[must_use]
pub fn version(text: &str) -> Option<Value<'static>> {
    Some(Value::Extended(ExtensionValue::Semver(Arc::new(semver::parse(text).ok()?))))
}

fn map(fields: DeviceFields<'_>, fallback: Option<Value<'static>>) -> Value<'static> {
    let pairs = fields.into_iter().map(|(name, value)| (Value::text(name), value));
    let entries = pairs.filter_map(|pair| Some((Key::from_value(&pair.0)?, pair))).collect();
    Value::Map(Map::Made(Arc::new(Entries { entries, fallback, ..Entries::default() })))
}
