//! Builds lists and maps. Constant folding, evaluation and library functions share these steps.

use super::{Entries, EvalResult, Failure, Key, Map, Value};

/// Returns the value of a list element; `None` for an optional element that is empty.
pub(crate) fn element_value(
    value: Value<'_>,
    optional: bool,
) -> Result<Option<Value<'_>>, Failure> {
    match value {
        value if !optional => Ok(Some(value)),
        Value::Optional(inner) => Ok(inner.map(|inner| (*inner).clone())),
        other => {
            let message =
                format!("cannot initialize optional list element from non-optional value {other}");
            Err(Failure::error(message))
        }
    }
}

/// Adds an entry to a map literal, unless the entry is optional and empty.
pub(crate) fn insert_entry<'a>(
    made: &mut Entries<'a>,
    key: Value<'a>,
    value: Value<'a>,
    optional: bool,
) -> Result<(), Failure> {
    let value = match value {
        value if !optional => value,
        Value::Optional(Some(inner)) => (*inner).clone(),
        Value::Optional(None) => return Ok(()),
        other => {
            let message =
                format!("cannot initialize optional entry '{key}' from non-optional value {other}");
            return Err(Failure::error(message));
        }
    };
    let Some(place) = Key::from_value(&key) else {
        let name = key.type_of();
        return Err(Failure::error(format!("unsupported key type: {}", name.runtime_name())));
    };
    made.entries.insert(place, (key, value));
    Ok(())
}

/// Adds a key and value, or all entries of another map, to a map. Fails if a key already exists.
pub(crate) fn with_entries<'a>(mut map: Map<'a>, entries: &[Value<'a>]) -> EvalResult<'a> {
    let more: Vec<(Value<'a>, Value<'a>)> = match entries {
        [key, value] => vec![(key.clone(), value.clone())],
        [Value::Map(others)] => others.iter().collect(),
        _ => return Err(Failure::NoOverload),
    };
    for (key, value) in more {
        let exists = || Failure::error(format!("insert failed: key {key} already exists"));
        map = map.with(key.clone(), value).ok_or_else(exists)?;
    }
    Ok(Value::Map(map))
}
