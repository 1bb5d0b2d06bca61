//! Converts objects to the requested representation: unchanged, a table, or metadata only.

use std::borrow::Cow;
use std::sync::Arc;

use api_base::status::{Reason, Status};
use api_base::tables::{self, Columns, Headers, IncludeObject};
use bytes::Bytes;
use http::StatusCode;
use registry::{CustomRules, Kinds};
use schema::Value;
use schema::types::ResourceFacts;
use serde_json::json;

use super::negotiate::{ResponseForm, ResponseShape};
use super::resource_request::ResourceRequest;
use super::response::{self, HttpResponse};

/// Converts the objects of one resource to the requested representation.
#[derive(Debug, Clone)]
pub(crate) struct Shaper {
    kinds: Kinds,
    facts: Arc<ResourceFacts>,
    list_kind: String,
    /// The rules that define how a custom resource is displayed, if this is one.
    custom: Option<Arc<CustomRules>>,
    /// The annotation that is hidden from tables and metadata; see
    /// [`registry::ResourceRule::internal_annotation`].
    internal_annotation: Option<&'static str>,
    include: IncludeObject,
}

impl Shaper {
    /// Creates the converter for a request. *Errors*: `includeObject` has an unknown value.
    pub(crate) fn new(request: &ResourceRequest<'_>) -> Result<Self, Status> {
        let include = request.info.query.first("includeObject").unwrap_or_default();
        let include = IncludeObject::parse(include).map_err(|_| {
            Status::bad_request(format!(
                "Unable to convert to Table as requested: includeObject: Invalid value: {}: must \
                 be 'Metadata', 'Object', 'None', or empty",
                api_base::status::quoted(include)
            ))
        })?;
        let internal_annotation = request.resource().rule.internal_annotation.map(|(name, _)| name);
        let kinds = request.state.registry.kinds();
        let facts = Arc::clone(&request.resource().facts);
        let (list_kind, custom) =
            (request.resource().list_kind(), request.resource().custom.clone());
        Ok(Shaper { kinds, facts, list_kind, custom, internal_annotation, include })
    }

    /// Builds the response for a single object.
    pub(crate) fn respond(
        &self,
        code: StatusCode,
        bytes: Bytes,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
        if form.shape == ResponseShape::Object || form.shape == ResponseShape::Discovery {
            return Ok(response::json(code, form, bytes));
        }
        let value: Value = serde_json::from_slice(&bytes).map_err(Status::internal)?;
        let document = self.single(&value, form, Headers::Shown)?;
        Ok(response::document(code, form, &document))
    }

    /// Converts a single object to the requested representation.
    pub(crate) fn single(
        &self,
        value: &Value,
        form: ResponseForm,
        headers: Headers,
    ) -> Result<Value, Status> {
        if form.shape == ResponseShape::Object || form.shape == ResponseShape::Discovery {
            return Ok(value.clone());
        }
        let value = &*self.internal(value);
        match form.shape {
            ResponseShape::Object | ResponseShape::Discovery => Ok(value.clone()),
            ResponseShape::Table(version) => {
                let printer = self.printer_of(value);
                Ok(self.table(printer, [value], &value["metadata"], version, headers))
            }
            ResponseShape::Metadata(version) => {
                Ok(with_api_version(tables::partial_object(value), version))
            }
            ResponseShape::MetadataList(_) => {
                Err(self.shape_mismatch("PartialObjectMetadataList", "not a list", ""))
            }
        }
    }

    /// Converts a list to the requested representation.
    pub(crate) fn list<'a>(
        &self,
        items: impl Iterator<Item = &'a Value>,
        metadata: &Value,
        form: ResponseForm,
    ) -> Result<Value, Status> {
        let internal = |items| -> Vec<Cow<'a, Value>> {
            Iterator::map(items, |item| self.internal(item)).collect()
        };
        match form.shape {
            ResponseShape::Table(version) => {
                let printer = self.printer(&self.facts.group, &self.facts.kind);
                let items = internal(items);
                let items = items.iter().map(|item| &**item);
                Ok(self.table(printer, items, metadata, version, Headers::Shown))
            }
            ResponseShape::Metadata(_) => {
                Err(self.shape_mismatch("PartialObjectMetadata", "a list", "List"))
            }
            ResponseShape::MetadataList(version) => {
                let items = internal(items);
                let items = items.iter().map(|item| &**item);
                Ok(with_api_version(tables::partial_object_list(items, metadata), version))
            }
            ResponseShape::Object | ResponseShape::Discovery => Ok(json!({
                "kind": self.list_kind,
                "apiVersion": self.facts.api_version(),
                "metadata": metadata,
                "items": items.cloned().collect::<Vec<_>>(),
            })),
        }
    }

    /// Returns whether each item of a list can be converted to this format independently of the
    /// other items.
    pub(crate) fn shapes_items_alone(&self, form: ResponseForm) -> bool {
        match (form.shape, self.printer(&self.facts.group, &self.facts.kind)) {
            (ResponseShape::Table(_), Columns::OfKind(printer)) => {
                printer.order.is_none() && printer.default_of.is_none()
            }
            _ => true,
        }
    }

    /// Converts a single list item. Valid only if [`Self::shapes_items_alone`] is true.
    pub(crate) fn item(&self, mut item: Value, metadata: &Value, form: ResponseForm) -> Value {
        match form.shape {
            ResponseShape::Table(version) => {
                let printer = self.printer(&self.facts.group, &self.facts.kind);
                let item = &*self.internal(&item);
                self.table(printer, [item], metadata, version, Headers::Hidden)["rows"][0].take()
            }
            ResponseShape::MetadataList(version) => {
                with_api_version(tables::partial_object(&self.internal(&item)), version)
            }
            _ => {
                // Compat: list items include `kind` and `apiVersion` only for custom resources.
                if let (None, Some(members)) = (&self.custom, item.as_object_mut()) {
                    members.remove("kind");
                    members.remove("apiVersion");
                }
                item
            }
        }
    }

    /// Returns the object without the annotation that kube-apiserver's internal type holds as a
    /// field.
    fn internal<'a>(&self, object: &'a Value) -> Cow<'a, Value> {
        let found = |name: &&str| object.pointer("/metadata/annotations").map(|it| it.get(*name));
        let Some(name) = self.internal_annotation.filter(|name| found(name).flatten().is_some())
        else {
            return Cow::Borrowed(object);
        };
        let mut object = object.clone();
        if let Some(metadata) = object["metadata"].as_object_mut()
            && let Some(annotations) = metadata["annotations"].as_object_mut()
        {
            annotations.remove(name);
            if annotations.is_empty() {
                metadata.remove("annotations");
            }
        }
        Cow::Owned(object)
    }

    /// Returns a converter whose table rows include at least the metadata of their objects.
    pub(crate) fn with_metadata(&self) -> Self {
        let include = match self.include {
            IncludeObject::None => IncludeObject::Metadata,
            include => include,
        };
        Self { include, ..self.clone() }
    }

    fn printer(&self, group: &str, kind: &str) -> Columns<'_> {
        match &self.custom {
            Some(rules) if self.facts.kind == kind => Columns::Custom(&rules.columns),
            _ => Columns::OfKind(&self.kinds.get(group, kind).printer),
        }
    }

    /// Returns the table columns for one object. A subresource may return a different kind than its
    /// resource.
    fn printer_of(&self, object: &Value) -> Columns<'_> {
        let (version, kind) = (object["apiVersion"].as_str(), object["kind"].as_str());
        let group = version.unwrap_or_default().split_once('/').map_or("", |(group, _)| group);
        match kind {
            Some(kind) if self.facts.kind != kind => self.printer(group, kind),
            _ => self.printer(&self.facts.group, &self.facts.kind),
        }
    }

    fn table<'a>(
        &self,
        printer: Columns<'_>,
        items: impl IntoIterator<Item = &'a Value>,
        metadata: &Value,
        version: &'static str,
        headers: Headers,
    ) -> Value {
        let now = jiff::Timestamp::now();
        with_api_version(
            tables::table(printer, items, metadata, self.include, headers, now),
            version,
        )
    }

    /// Builds the 406 error for a representation that does not fit the object. Compat: the message
    /// names kube-apiserver's internal Go type.
    fn shape_mismatch(&self, shape: &str, is: &str, suffix: &str) -> Status {
        let group = self.facts.group.split('.').next().filter(|group| !group.is_empty());
        let message = format!(
            "you requested {shape}, but the requested object is {is} (*{}.{}{suffix})",
            group.unwrap_or("core"),
            self.facts.kind
        );
        Status::plain(406, Reason::NotAcceptable, message)
    }
}

/// Sets the `meta.k8s.io` version on a document and on the objects in its rows.
fn with_api_version(mut document: Value, version: &'static str) -> Value {
    document["apiVersion"] = version.into();
    let rows = document.get_mut("rows").and_then(Value::as_array_mut);
    for row in rows.into_iter().flatten() {
        let object = &mut row["object"];
        if object["kind"] == "PartialObjectMetadata" {
            object["apiVersion"] = version.into();
        }
    }
    document
}
