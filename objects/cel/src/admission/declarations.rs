//! The types of the variables `request` and `namespaceObject`.

use std::sync::{Arc, LazyLock};

use crate::environment::Environment;
use crate::shape::{ANY, Shape, ShapeKind};

/// The variables that every admission expression can use.
pub(super) static COMMON: LazyLock<Environment> = LazyLock::new(|| {
    Environment::new()
        .variable("object", &Shape::any())
        .variable("oldObject", &Shape::any())
        .variable("request", &request())
        .variable("namespaceObject", &namespace())
});

/// Builds an object shape with the string fields `texts` and the other fields `others`.
fn object(name: &str, texts: &[&str], others: &[(&str, &Arc<Shape>)]) -> Arc<Shape> {
    let texts = texts.iter().map(|field| (*field, Shape::string()));
    let others = others.iter().map(|(field, shape)| (*field, Arc::clone(shape)));
    Shape::object(&format!("kubernetes.{name}"), texts.chain(others))
}

fn request() -> Arc<Shape> {
    let texts = Shape::list(Shape::string(), 0);
    let kind = object("GroupVersionKind", &["group", "version", "kind"], &[]);
    let resource = object("GroupVersionResource", &["group", "version", "resource"], &[]);
    let extra = Shape::map(Arc::clone(&texts), 0);
    let user = object("UserInfo", &["username", "uid"], &[("groups", &texts), ("extra", &extra)]);
    object(
        "AdmissionRequest",
        &["name", "namespace", "operation", "subResource", "requestSubResource"],
        &[
            ("kind", &kind),
            ("requestKind", &kind),
            ("resource", &resource),
            ("requestResource", &resource),
            ("userInfo", &user),
            ("dryRun", &Shape::bool()),
            ("options", &Shape::any()),
        ],
    )
}

fn namespace() -> Arc<Shape> {
    let (texts, labels) = (Shape::list(Shape::string(), 0), Shape::map(Shape::string(), 0));
    let time = Arc::new(Shape { kind: ShapeKind::Timestamp, ..ANY.clone() });
    let metadata = object(
        "NamespaceMetadata",
        &["name", "generateName", "namespace", "UID", "resourceVersion"],
        &[
            ("labels", &labels),
            ("annotations", &labels),
            ("finalizers", &texts),
            ("generation", &Shape::int()),
            ("creationTimestamp", &time),
            ("deletionTimestamp", &time),
            ("deletionGracePeriodSeconds", &Shape::int()),
        ],
    );
    let string_fields = ["type", "status", "reason", "message"];
    let condition = object("NamespaceCondition", &string_fields, &[("lastTransitionTime", &time)]);
    let conditions = Shape::list(condition, 0);
    let status = object("NamespaceStatus", &["phase"], &[("conditions", &conditions)]);
    let spec = object("NamespaceSpec", &[], &[("finalizers", &texts)]);
    object("Namespace", &[], &[("metadata", &metadata), ("spec", &spec), ("status", &status)])
}
