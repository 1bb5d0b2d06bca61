//! Converts the schemas and objects in Kubernetes' test tables to JSON, by emulating the Go helpers
//! that build them.

use serde_json::{Value as Json, json};

use super::go::{Go, number};

/// Converts a schema to JSON; `None` if it is built with an unknown helper.
pub(crate) fn schema(source: &Go) -> Option<Json> {
    match source {
        Go::Name(name) => Some(match name.as_str() {
            "integerType" | "int32Type" | "int64Type" => json!({"type": "integer"}),
            "numberType" | "floatType" | "doubleType" => json!({"type": "number"}),
            "stringType" => json!({"type": "string"}),
            "byteType" => json!({"type": "string", "format": "byte"}),
            "booleanType" => json!({"type": "boolean"}),
            "durationFormat" => json!({"type": "string", "format": "duration"}),
            "dateFormat" => json!({"type": "string", "format": "date"}),
            "dateTimeFormat" => json!({"type": "string", "format": "date-time"}),
            _ => return None,
        }),
        Go::Call(name, args) => call(name, args),
        Go::Composite(_) => structural(source),
        _ => None,
    }
}

fn call(name: &str, args: &[Go]) -> Option<Json> {
    let with = |at: usize, key: &str, value: Json| {
        let mut schema = schema(args.get(at)?)?;
        schema[key] = value;
        Some(schema)
    };
    let limit = |key: &str| with(0, key, json!(args.get(1)?.as_u64()?));
    match name {
        "schemas" => {
            let mut properties = serde_json::Map::new();
            for (at, arg) in args.iter().enumerate() {
                properties.insert(format!("val{}", at + 1), schema(arg)?);
            }
            Some(json!({"type": "object", "properties": properties}))
        }
        "objectType" | "objectTypePtr" => {
            Some(json!({"type": "object", "properties": properties(args.first()?)?}))
        }
        "listType" | "listTypePtr" => {
            Some(json!({"type": "array", "items": schema(args.first()?)?}))
        }
        "listSetType" => {
            let items = schema(args.first()?)?;
            Some(json!({"type": "array", "items": items, "x-kubernetes-list-type": "set"}))
        }
        "listMapType" | "listMapTypePtr" => {
            let keys: Vec<String> =
                args.first()?.elements().iter().filter_map(Go::as_text).collect();
            let items = schema(args.get(1)?)?;
            Some(json!({"type": "array", "items": items, "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": keys}))
        }
        "mapType" | "mapTypePtr" => {
            Some(json!({"type": "object", "additionalProperties": schema(args.first()?)?}))
        }
        "intOrStringType" => Some(json!({"x-kubernetes-int-or-string": true})),
        "withMaxLength" => limit("maxLength"),
        "withMaxItems" => limit("maxItems"),
        "withMaxProperties" => limit("maxProperties"),
        "withNullable" | "withNullablePtr" => with(1, "nullable", json!(args.first()?.as_bool()?)),
        "withDefault" => with(1, "default", value(args.first()?)?),
        "primitiveType" => {
            let (of_type, format) = (args.first()?.as_text()?, args.get(1)?.as_text()?);
            Some(json!({"type": of_type, "format": format}))
        }
        _ => None,
    }
}

fn properties(source: &Go) -> Option<Json> {
    let pairs =
        source.entries().into_iter().map(|(name, field)| Some((name.as_text()?, schema(&field)?)));
    pairs.collect::<Option<serde_json::Map<String, Json>>>().map(Json::Object)
}

/// Converts a schema that is written as a struct literal.
fn structural(source: &Go) -> Option<Json> {
    let mut out = json!({});
    for (name, part) in source.entries() {
        let Go::Name(name) = name else { return None };
        match name.as_str() {
            "Generic" => out["type"] = json!(part.field("Type")?.as_text()?),
            "Properties" => out["properties"] = properties(&part)?,
            "Items" => out["items"] = schema(&part)?,
            "Extensions" => {
                for (name, value) in part.entries() {
                    let Go::Name(name) = name else { return None };
                    let key = match name.as_str() {
                        "XPreserveUnknownFields" => "x-kubernetes-preserve-unknown-fields",
                        "XEmbeddedResource" => "x-kubernetes-embedded-resource",
                        "XIntOrString" => "x-kubernetes-int-or-string",
                        _ => return None,
                    };
                    out[key] = json!(value.as_bool()?);
                }
            }
            "AdditionalProperties" => {
                out["additionalProperties"] = schema(part.field("Structural")?)?;
            }
            _ => return None,
        }
    }
    Some(out)
}

/// Converts a test object, or a value inside it, to JSON.
pub(crate) fn value(source: &Go) -> Option<Json> {
    match source {
        Go::Text(text) => Some(json!(text)),
        Go::Name(name) if name == "empty list" => Some(json!([])),
        Go::Name(name) if name == "nil" => Some(Json::Null),
        Go::Name(name) if name == "true" || name == "false" => Some(json!(name == "true")),
        Go::Call(name, args) if name == "objs" => {
            let fields = args.iter().enumerate();
            let fields = fields.map(|(at, arg)| Some((format!("val{}", at + 1), value(arg)?)));
            fields.collect::<Option<serde_json::Map<String, Json>>>().map(Json::Object)
        }
        Go::Composite(elements)
            if elements.iter().all(|(key, _)| key.is_none()) && !elements.is_empty() =>
        {
            source.elements().iter().map(value).collect::<Option<Vec<Json>>>().map(Json::Array)
        }
        Go::Composite(_) => {
            let fields = source.entries().into_iter();
            let fields = fields.map(|(name, field)| Some((name.as_text()?, value(&field)?)));
            fields.collect::<Option<serde_json::Map<String, Json>>>().map(Json::Object)
        }
        _ => match number(source)? {
            (_, Some(whole)) => Some(json!(i64::try_from(whole).ok()?)),
            (value, None) => Some(json!(value)),
        },
    }
}
