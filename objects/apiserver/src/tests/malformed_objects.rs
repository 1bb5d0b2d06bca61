//! Passes malformed objects, which typed decoding would reject, to the hooks of each kind.
//!
//! A kind must not rely on its caller: for input of any shape it reports an error or ignores the
//! input.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use registry::Catalogue;
use resources::KINDS;
use schema::Value;
use schema::types::{Schema, Shape};
use serde_json::json;

/// Returns the group, kind and content of every base object in the golden files.
fn objects() -> impl Iterator<Item = (String, String, Value)> {
    const FILES: [&str; 8] = [
        include_str!("golden/cluster.txt"),
        include_str!("golden/core.txt"),
        include_str!("golden/jobs.txt"),
        include_str!("golden/more.txt"),
        include_str!("golden/network.txt"),
        include_str!("golden/pods.txt"),
        include_str!("golden/policies.txt"),
        include_str!("golden/workloads.txt"),
    ];
    FILES.iter().flat_map(|text| {
        let lines = text.lines().zip(text.lines().skip(1));
        lines.filter_map(|(line, next)| {
            let mut fields = line.strip_prefix("base ")?.split(' ');
            let group = fields.next()?.split_once('/').map_or("", |(group, _)| group).to_owned();
            Some((group, fields.next()?.to_owned(), serde_json::from_str(next).ok()?))
        })
    })
}

/// Collects the JSON pointers of a value and of everything nested in it.
fn collect_pointers(value: &Value, path: &str, found: &mut Vec<String>) {
    found.push(path.to_owned());
    match value {
        Value::Object(map) => {
            for (key, child) in map {
                let key = key.replace('~', "~0").replace('/', "~1");
                collect_pointers(child, &format!("{path}/{key}"), found);
            }
        }
        Value::Array(list) => {
            for (index, child) in list.iter().enumerate() {
                collect_pointers(child, &format!("{path}/{index}"), found);
            }
        }
        _ => {}
    }
}

#[test]
fn hooks_do_not_panic_on_malformed_objects() {
    let odd = [json!(null), json!("x"), json!(-1), json!([{}]), json!({ "x": ["y"] })];
    let mut tried = 0;
    for (group, kind, object) in objects() {
        let hooks = &KINDS.get(&group, &kind).hooks;
        let mut whole = object.clone();
        (hooks.default)(&mut whole);
        let mut found = Vec::new();
        collect_pointers(&whole, "", &mut found);
        for (place, value) in found.iter().flat_map(|place| odd.iter().map(move |it| (place, it))) {
            let mut strange = whole.clone();
            *strange.pointer_mut(place).expect("the pointer is valid") = value.clone();
            let mut errors = FieldErrors::new();
            let mut new = strange.clone();
            (hooks.default)(&mut new);
            super::golden::admit(&kind, &mut new);
            (hooks.prepare_create)(&mut new);
            hooks.validate_create(&At::root(&new), true, &mut errors);
            let _ = (hooks.warnings)(&new, None);
            let strange = &strange;
            for (mut new, old) in
                [(strange.clone(), &whole), (whole.clone(), strange), (strange.clone(), strange)]
            {
                (hooks.prepare_update)(&mut new, old);
                hooks.validate_update(&At::root(&new), &At::root(old), true, &mut errors);
                (hooks.prepare_status)(&mut new, old);
                hooks.validate_status_update(&At::root(&new), &At::root(old), true, &mut errors);
                let _ = (hooks.warnings)(&new, Some(old));
            }
            tried += 1;
        }
    }
    assert!(tried > 4_000, "only {tried} objects");
}

/// Returns a value in which each field is set with a probability of `density` percent.
fn generate(shape: &Shape, depth: usize, density: u64, random: &mut impl FnMut() -> u64) -> Value {
    match shape {
        Shape::Bool => json!(!random().is_multiple_of(4)),
        Shape::Int32 | Shape::Int64 | Shape::IntOrString => json!(random() % 3),
        Shape::List(element) | Shape::WrappedList(element) => {
            (0..=random() % 2).map(|_| generate(element, depth, density, random)).collect()
        }
        Shape::Map(element) => json!({"cpu": generate(element, depth, density, random)}),
        Shape::Object(id) | Shape::SchemaOr(id, _) if depth > 0 => {
            let mut object = json!({});
            // The schemas in CustomResourceDefinitions are recursive, so generate only one level.
            let owner = Schema::builtin().get(*id);
            let depth = if owner.short_name() == "JSONSchemaProps" { 1 } else { depth };
            for field in &owner.fields {
                if random() % 100 < density {
                    let choice = usize::try_from(random()).expect("64 bits")
                        % field.enumeration.len().max(1);
                    object[field.json.as_str()] = match field.enumeration.get(choice) {
                        Some(value) => json!(value.as_str()),
                        None => generate(&field.shape, depth - 1, density, random),
                    };
                }
            }
            object
        }
        Shape::Object(_) | Shape::SchemaOr(..) | Shape::Raw(_) => json!({}),
        _ => json!(["", "1", "a"][usize::try_from(random() % 3).expect("a small number")]),
    }
}

/// Exercises the validation rules for fields that the golden files do not set.
#[test]
fn validation_reads_only_fields_that_the_kind_has() {
    let catalogue = Catalogue::built_in(Schema::builtin(), KINDS).expect("distinct paths");
    let mut state = 1_u64;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state >> 33
    };
    for resource in catalogue.resources() {
        let (hooks, id) = (resource.hooks, resource.stored_type_id);
        let parts = KINDS.get(resource.group(), resource.kind()).parts;
        for density in [30, 50, 70, 85, 100].repeat(4) {
            let objects = [(); 2].map(|()| generate(&Shape::Object(id), 12, density, &mut random));
            let [new, old] = objects.each_ref().map(|object| At::of_type(object, id));
            hooks.validate_create(&new, true, &mut FieldErrors::new());
            for old in [&old, &new] {
                hooks.validate_update(&new, old, true, &mut FieldErrors::new());
                hooks.validate_status_update(&new, old, true, &mut FieldErrors::new());
                for part in parts {
                    hooks.validate_part(part, &new, old, true, &mut FieldErrors::new());
                }
            }
            (hooks.warnings)(&objects[0], Some(&objects[1]));
            (hooks.warnings)(&objects[0], None);
        }
    }
}
