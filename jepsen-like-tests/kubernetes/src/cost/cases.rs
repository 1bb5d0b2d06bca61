//! Lists the requests whose cost is measured, and encodes them at any size.
//!
//! Must not know: how a request is measured.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use bytes::Bytes;
use schema::types::Shape;
use serde_json::{Value, json};

use crate::diff::steps::{APPLY, JSON, JSON_PATCH, MERGE, STRATEGIC};
use crate::fields::FieldPath;
use crate::fields::items::{ItemVariant, fill_collection};
use crate::fields::request::{JsonRequest, ObjectName};

/// Collections that grow together, because the items of one refer to the other or are compared
/// with them. Each line has a target and two of its fields.
const PAIRS: &str = include_str!("pairs.txt");

/// The encoding or patch type in which a request carries its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestForm {
    Json,
    Yaml,
    Protobuf,
    MergePatch,
    StrategicPatch,
    JsonPatch,
    Apply,
}

impl RequestForm {
    const ALL: [Self; 7] = [
        Self::Json,
        Self::Yaml,
        Self::Protobuf,
        Self::MergePatch,
        Self::StrategicPatch,
        Self::JsonPatch,
        Self::Apply,
    ];

    pub(super) fn is_patch(self) -> bool {
        !matches!(self, Self::Json | Self::Yaml | Self::Protobuf)
    }
}

/// A request in which one or two fields grow.
pub(super) struct CostCase<'a> {
    /// The fields that grow. *Shape*: one or two paths of the same target.
    pub(super) paths: Vec<&'a FieldPath>,
    variant: ItemVariant,
    pub(super) form: RequestForm,
}

/// An encoded request.
pub(super) struct SizedRequest {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) content_type: &'static str,
    pub(super) body: Bytes,
}

/// Returns all cases.
///
/// Each declaration of a list, map or text is sent as JSON at its first path. The other forms do
/// the same work for all fields of one type, so they are sent for the first field of each type.
pub(super) fn all(paths: &[FieldPath]) -> Result<Vec<CostCase<'_>>> {
    use ItemVariant::{Duplicate, Empty, Invalid, Valid};
    let (mut cases, mut declarations, mut types) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for path in paths {
        let (field, target) = (path.field(), path.target);
        let variants: &[_] = match field.shape {
            Shape::List(_) | Shape::WrappedList(_) => &[Valid, Invalid, Duplicate, Empty],
            Shape::Map(_) | Shape::String => &[Valid, Invalid],
            Shape::Bytes => &[Valid],
            _ => continue,
        };
        // Custom resources are decoded, validated and patched by other code.
        let is_custom = target.resource.group == "example.com";
        if !declarations.insert((is_custom, path.declaration())) {
            continue;
        }
        let type_name = format!("{is_custom} {:?} {:?} {:?}", field.shape, field.list, field.patch);
        let can_patch = target.resource.has_verb("patch")
            && !matches!(target.subresource, "binding" | "eviction" | "finalize" | "token");
        let forms = if can_patch && types.insert(type_name) { RequestForm::ALL.len() } else { 1 };
        for form in RequestForm::ALL.into_iter().take(forms) {
            if !is_custom || !matches!(form, RequestForm::Protobuf | RequestForm::StrategicPatch) {
                let case = |&variant| CostCase { paths: vec![path], variant, form };
                // Protobuf has no base64 that could be invalid.
                let has_raw_bytes =
                    form == RequestForm::Protobuf && field.shape.element() == Some(&Shape::Bytes);
                let is_encodable =
                    |variant: &&ItemVariant| !has_raw_bytes || !matches!(variant, Invalid);
                cases.extend(variants.iter().filter(is_encodable).map(case));
            }
        }
    }
    let names: Vec<_> = paths.iter().map(FieldPath::name).collect();
    for line in PAIRS.lines().filter(|line| !line.starts_with('#')) {
        let (target, fields) = line.split_once(' ').context("a pair has a target")?;
        let find = |field: &str| {
            let name = format!("{target} {field}");
            let index = names.iter().position(|it| *it == name);
            index.map(|index| &paths[index]).with_context(|| format!("pairs.txt: no field {name}"))
        };
        let pair: Vec<_> = fields.split(' ').map(find).collect::<Result<_>>()?;
        let case = |variant| CostCase { paths: pair.clone(), variant, form: RequestForm::Json };
        cases.extend([Valid, Invalid, Duplicate].map(case));
    }
    Ok(cases)
}

impl CostCase<'_> {
    pub(super) fn name(&self) -> String {
        let paths: Vec<_> = self.paths.iter().map(|path| path.name()).collect();
        format!("{}: {} items as {:?}", paths.join(" and "), self.variant, self.form)
    }

    /// Returns the number of items that gives a request of at most about `bytes`.
    pub(super) fn count_for(&self, bytes: usize) -> Result<usize> {
        let name = ObjectName::new("default", 0);
        let size = |count| self.request(count, "", &name).map(|request| request.body.len());
        // The fourth part of an address gets longer up to its 100th value.
        let (smaller, larger) = (size(300)?, size(600)?);
        Ok(bytes * 300 / larger.saturating_sub(smaller).max(300))
    }

    /// Returns the object with `count` items, and the JSON pointer of the last field that grew.
    pub(super) fn object(&self, count: usize, name: &ObjectName) -> (Value, String) {
        let mut object = self.paths[0].target.smallest_body();
        let pointers: Vec<_> = self.paths.iter().map(|it| it.insert_into(&mut object)).collect();
        name.substitute(&mut object);
        let is_pair = self.paths.len() > 1;
        for (index, (path, pointer)) in self.paths.iter().zip(&pointers).enumerate() {
            // The first list of a pair defines the names that the second one refers to.
            let variant = if is_pair && index == 0 { ItemVariant::Valid } else { self.variant };
            if let Some(value) = object.pointer_mut(pointer) {
                fill_collection(path, value, variant, count);
            }
        }
        (object, pointers.last().cloned().unwrap_or_default())
    }

    /// Returns a valid object for a patch to be merged with.
    pub(super) fn existing_object(&self, count: usize, name: &ObjectName) -> Value {
        let valid = Self { paths: self.paths.clone(), variant: ItemVariant::Valid, ..*self };
        valid.object(count, name).0
    }

    /// Returns the request with `count` items. `existing` is the path of the object that a patch or
    /// a subresource needs.
    pub(super) fn request(
        &self,
        count: usize,
        existing: &str,
        name: &ObjectName,
    ) -> Result<SizedRequest> {
        let target = self.paths[0].target;
        let (object, pointer) = self.object(count, name);
        let (content_type, body) = match self.form {
            RequestForm::Json => (JSON, object.to_string().into()),
            RequestForm::Yaml => ("application/yaml", serde_saphyr::to_string(&object)?.into()),
            RequestForm::Protobuf => {
                ("application/vnd.kubernetes.protobuf", target.encode_protobuf(&object)?)
            }
            RequestForm::MergePatch => (MERGE, object.to_string().into()),
            RequestForm::StrategicPatch => (STRATEGIC, object.to_string().into()),
            RequestForm::JsonPatch => {
                (JSON_PATCH, json_patch(&object, &pointer).to_string().into())
            }
            RequestForm::Apply => (APPLY, object.to_string().into()),
        };
        let JsonRequest { method, path, .. } = target.write(json!({}), existing, name);
        let (method, path) = match (self.form.is_patch(), target.subresource) {
            (true, "") => ("PATCH", existing.to_owned()),
            (true, _) => ("PATCH", path),
            (false, _) => (if method == "PATCH" { "PUT" } else { method }, path),
        };
        let force = if self.form == RequestForm::Apply { "&force=true" } else { "" };
        let path = format!("{path}?dryRun=All&fieldManager=cost{force}");
        Ok(SizedRequest { method, path, content_type, body })
    }
}

/// Returns a JSON patch that sets the field and then repeatedly swaps the first two items of the
/// list.
fn json_patch(object: &Value, pointer: &str) -> Value {
    let root = pointer.split('/').nth(1).unwrap_or_default();
    let mut patch = vec![json!({"op": "add", "path": format!("/{root}"), "value": object[root]})];
    if let Some(items) = object.pointer(pointer).and_then(Value::as_array) {
        // The server accepts at most 10,000 operations in a JSON patch.
        let first = format!("{pointer}/0");
        let rotate = json!({"op": "move", "from": format!("{pointer}/1"), "path": first});
        patch.extend(std::iter::repeat_n(rotate, (items.len() / 150).min(9_999)));
    }
    patch.into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn generated_requests_have_about_the_target_size() {
        let paths = crate::fields::all();
        let cases = super::all(&paths).expect("every pair names two fields");
        let name = super::ObjectName::new("default", 1);
        for case in cases.iter().filter(|it| it.name().starts_with("v1/Pod spec.volumes:")) {
            let count = case.count_for(20_000).expect("the request can be encoded");
            let bytes = case.request(count, "", &name).expect("it can be encoded").body.len();
            assert!((18_000..22_000).contains(&bytes), "{}: {bytes}", case.name());
        }
    }

    #[test]
    fn every_case_in_protobuf_can_be_encoded() {
        let paths = crate::fields::all();
        let cases = super::all(&paths).expect("every pair names two fields");
        let name = super::ObjectName::new("default", 1);
        for case in cases.iter().filter(|it| it.form == super::RequestForm::Protobuf) {
            if let Err(error) = case.request(3, "", &name) {
                panic!("{}: {error:#}", case.name());
            }
        }
    }
}
