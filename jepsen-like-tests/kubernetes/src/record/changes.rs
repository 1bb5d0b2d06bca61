//! Applies the changes of a recorded case, such as `spec.replicas=2 ; spec.paused-`, to an object.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

/// Returns a copy of the object with the changes applied.
pub(super) fn changed(object: &Value, changes: &str) -> Result<Value> {
    let mut object = object.clone();
    for change in changes.split(" ; ").map(str::trim).filter(|change| !change.is_empty()) {
        match change.split_once('=') {
            Some((path, value)) => change_at(&mut object, path, Some(literal(value)?))?,
            None => change_at(&mut object, change.trim_end_matches('-'), None)?,
        }
    }
    Ok(object)
}

/// Returns the value at a path, or null if the object has none.
pub(super) fn value_at<'v>(object: &'v Value, path: &str) -> Result<&'v Value> {
    Ok(steps(path)?.into_iter().fold(object, |at, step| match step.parse::<usize>() {
        Ok(index) if at.is_array() => &at[index],
        _ => &at[step],
    }))
}

fn literal(text: &str) -> Result<Value> {
    if let Some(inner) = text.strip_prefix("repeat(").and_then(|text| text.strip_suffix(')')) {
        let (part, count) = inner.rsplit_once(',').context("repeat(text,count)")?;
        let part: String = serde_json::from_str(part)?;
        return Ok(json!(part.repeat(count.parse()?)));
    }
    if let Some(inner) = text.strip_prefix("list(").and_then(|text| text.strip_suffix(')')) {
        return numbered_copies(inner).map(Value::Array);
    }
    if let Some(inner) = text.strip_prefix("map(").and_then(|text| text.strip_suffix(')')) {
        let maps = numbered_copies(inner)?;
        return Ok(Value::Object(
            maps.iter().filter_map(Value::as_object).flat_map(Clone::clone).collect(),
        ));
    }
    serde_json::from_str(text).with_context(|| text.to_owned())
}

/// Expands `JSON,COUNT` into that many values, in each of which `#` is replaced by its index.
fn numbered_copies(arguments: &str) -> Result<Vec<Value>> {
    let (template, count) = arguments.rsplit_once(',').context("the count is missing")?;
    (0..count.parse::<usize>()?)
        .map(|index| literal(&template.replace('#', &index.to_string())))
        .collect()
}

/// Splits a path such as `a.b[0]["c.d"]` into its steps.
fn steps(path: &str) -> Result<Vec<&str>> {
    let mut steps = Vec::new();
    let mut rest = path;
    while !rest.is_empty() {
        let bracket = [("[\"", "\"]"), ("[", "]")].into_iter().find_map(|(open, close)| {
            rest.strip_prefix(open).map(|inner| inner.split_once(close).context("an open bracket"))
        });
        let (step, after) = match bracket {
            Some(found) => found?,
            None => {
                let from = rest.trim_start_matches('.');
                from.split_at(from.find(['.', '[']).unwrap_or(from.len()))
            }
        };
        steps.push(step);
        rest = after;
    }
    Ok(steps)
}

fn change_at(object: &mut Value, path: &str, value: Option<Value>) -> Result<()> {
    let steps = steps(path)?;
    let (last, above) = steps.split_last().context("a path has steps")?;
    let mut at = object;
    for (step, next) in above.iter().zip(&steps[1..]) {
        at = child(at, step)?;
        if at.is_null() {
            let is_list = next.bytes().all(|byte| byte.is_ascii_digit());
            *at = if is_list { json!([]) } else { json!({}) };
        }
    }
    match (value, at) {
        (Some(value), at) => *child(at, last)? = value,
        (None, Value::Array(list)) => drop(list.remove(last.parse()?)),
        (None, Value::Object(map)) => drop(map.remove(*last)),
        (None, _) => {}
    }
    Ok(())
}

fn child<'v>(at: &'v mut Value, step: &str) -> Result<&'v mut Value> {
    match at {
        Value::Array(list) => {
            let index: usize = step.parse()?;
            if list.len() <= index {
                list.resize(index + 1, Value::Null);
            }
            Ok(&mut list[index])
        }
        Value::Object(map) => Ok(map.entry(step).or_insert(Value::Null)),
        other => bail!("{other} has no {step:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_reach_into_lists_and_quoted_names() {
        let object = json!({"a": {"b": [{"c": 1}, 2]}, "gone": 1});
        let changes = "a.b[0][\"x.y\"]=true ; gone- ; a.new[1]=\"z\" ; a.b[1]- ; \
                       long=repeat(\"ab\",2)";
        let wanted = json!({
            "a": {"b": [{"c": 1, "x.y": true}], "new": [null, "z"]}, "long": "abab",
        });
        assert_eq!(changed(&object, changes).expect("well formed"), wanted);
        let many = changed(&json!({}), r#"l=list("n#",2) ; m=map({"k#":1},2)"#).expect("valid");
        assert_eq!(many, json!({"l": ["n0", "n1"], "m": {"k0": 1, "k1": 1}}));
        for bad in ["a=x", "a[0=1", "a.b[x]=1", "gone.deeper=1", "long=repeat(1)"] {
            assert!(changed(&object, bad).is_err(), "{bad}");
        }
    }
}
