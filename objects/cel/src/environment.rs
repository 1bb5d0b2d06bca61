//! The declarations that an expression can use: variables, their types, and the object types that
//! they contain.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::shape::{ObjectShape, Shape, ShapeKind};
use crate::types::Type;

/// The name and the type of the variable that holds the variables of an admission policy.
pub(crate) const VARIABLES: &str = "variables";
pub(crate) const VARIABLES_TYPE: &str = "kubernetes.variables";
/// The type of one operation of a JSON patch.
pub(crate) const JSON_PATCH: &str = "JSONPatch";
/// The type of an apply configuration.
pub(crate) const OBJECT: &str = "Object";

/// The declarations that an expression is compiled with.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub(crate) variables: BTreeMap<String, Type>,
    /// The shapes of the object types that occur in variables, by type name.
    pub(crate) objects: HashMap<Arc<str>, Arc<ObjectShape>>,
    /// The shape from which the cost estimator takes sizes: the shape of `self`.
    pub(crate) sizes: Option<Arc<Shape>>,
    /// Whether `sizes` applies only to paths that start at a variable, as in device selectors.
    pub(crate) sizes_only_paths: bool,
    pub(crate) binds: bool,
    /// Whether `jsonpatch.escapeKey`, `JSONPatch` and `Object` exist, as in mutating policies.
    pub(crate) patches: bool,
    /// The types of the fields of `variables`, which admission policies define.
    pub(crate) policy_variables: HashMap<String, Type>,
}

impl Environment {
    /// Creates an environment without variables, with the functions and macros that Kubernetes 1.37
    /// gives every expression.
    #[must_use]
    pub fn new() -> Environment {
        Environment::default()
    }

    /// Declares a variable whose values have this shape.
    #[must_use]
    pub fn variable(self, name: &str, shape: &Arc<Shape>) -> Environment {
        self.variable_of_type(name, shape.cel_type(), shape)
    }

    /// Declares a variable that may have no value: `oldSelf` where `optionalOldSelf` is set.
    #[must_use]
    pub fn optional_variable(self, name: &str, shape: &Arc<Shape>) -> Environment {
        self.variable_of_type(name, Type::optional(shape.cel_type()), shape)
    }

    /// Declares a variable whose values the caller constructs, such as the authorizer.
    #[must_use]
    pub fn value_variable(self, name: &str, of_type: Type) -> Environment {
        self.variable_of_type(name, of_type, &Shape::any())
    }

    /// Sets the shape from which sizes are estimated. Kubernetes uses the shape of `self`.
    #[must_use]
    pub fn sized_by(mut self, shape: &Arc<Shape>) -> Environment {
        self.sizes = Some(shape.clone());
        self
    }

    /// Adds the macro `cel.bind`, which device selectors can use.
    #[must_use]
    pub fn with_bindings(mut self) -> Environment {
        self.binds = true;
        self
    }

    /// Returns whether expressions may name and construct this type.
    pub(crate) fn has_named_type(&self, name: &str) -> bool {
        self.patches && (name == JSON_PATCH || is_object_part(name))
    }

    /// Returns the type of an object's field; `None` if it has no such field.
    pub(crate) fn field_type(&self, object: &str, field: &str) -> Option<Type> {
        if let Some(known) = self.objects.get(object) {
            return known.field(field).map(|found| found.shape.cel_type());
        }
        match (object, field) {
            (VARIABLES_TYPE, _) => self.policy_variables.get(field).cloned(),
            (JSON_PATCH, "op" | "path" | "from") => Some(Type::String),
            (JSON_PATCH, "value") => Some(Type::Dyn),
            _ => is_object_part(object).then_some(Type::Dyn),
        }
    }

    fn variable_of_type(mut self, name: &str, of_type: Type, shape: &Arc<Shape>) -> Environment {
        self.register_objects(shape);
        self.variables.insert(name.to_owned(), of_type);
        self
    }

    fn register_objects(&mut self, root: &Arc<Shape>) {
        let mut shapes = vec![root];
        while let Some(shape) = shapes.pop() {
            if let ShapeKind::Object(object) = &shape.kind {
                self.objects.insert(object.name.clone(), object.clone());
            }
            shapes.extend(shape.inner());
        }
    }
}

/// Returns whether a type is `Object` or one of its nested types, such as `Object.spec`. These
/// types accept any field.
pub(crate) fn is_object_part(name: &str) -> bool {
    name.split('.').next() == Some(OBJECT)
}
