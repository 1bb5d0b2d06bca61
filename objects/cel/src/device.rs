//! The variable `device`, by which ResourceClaims and DeviceClasses select devices.

use std::collections::BTreeMap;
use std::sync::Arc;

use values::quantity::Quantity;

use crate::value::extension::{ExtensionValue, semver};
use crate::value::{Entries, Key};
use crate::{Environment, Map, Shape, Value};

/// The attributes or capacities of a device, by name. A name may begin with a domain and a slash.
pub type DeviceFields<'n> = Vec<(&'n str, Value<'static>)>;

/// Returns the environment in which device selectors are compiled.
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
