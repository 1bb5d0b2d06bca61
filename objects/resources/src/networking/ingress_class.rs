//! IngressClass: names the controller that implements an Ingress.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, fill};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::formats;

/// The defaults, validation, storage rules and table columns of IngressClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |class| {
            edit::with(class, "spec.parameters", |parameters| fill(parameters, "scope", "Cluster"));
        },
        create: |class, errors| validate_class(&class.at("spec"), errors),
        update: |new, old, errors| {
            let field = "spec.controller";
            checks::immutable_text(&new.at(field), &old.at(field), errors);
            validate_class(&new.at("spec"), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule { generation: Generation::Spec, ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("networking.k8s.io", "IngressClass")
};

/// The annotation that marks a class as the default for Ingresses that do not specify a class.
pub const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

fn validate_class(spec: &At, errors: &mut FieldErrors) {
    let controller = spec.at("controller");
    if controller.text().len() > 250 {
        controller.too_long(errors, 250);
    }
    checks::domain_prefixed_path(&controller, errors);
    let parameters = spec.at("parameters");
    if !parameters.is_set() {
        return;
    }
    checks::format_if_set(&parameters.at("apiGroup"), errors, formats::dns_subdomain);
    checks::required_format(&parameters.at("kind"), errors, formats::path_segment);
    checks::required_format(&parameters.at("name"), errors, formats::path_segment);
    let (scope, namespace) = (parameters.at("scope"), parameters.at("namespace"));
    checks::one_of(&scope, errors, &["Cluster", "Namespace"]);
    match scope.text() {
        "Namespace" if !namespace.is_set() => {
            namespace.required(errors, "`parameters.scope` is set to 'Namespace'");
        }
        "Namespace" => checks::format(&namespace, errors, formats::dns_label),
        "Cluster" if namespace.is_set() => {
            namespace.forbidden(errors, "`parameters.scope` is set to 'Cluster'");
        }
        _ => {}
    }
}

const COLUMNS: Printer = Printer::of(&[
    Column {
        cell: |object, _| {
            let default = at(object, "metadata.annotations")[DEFAULT] == "true";
            let mark = if default { " (default)" } else { "" };
            json!(format!("{}{mark}", text(object, "metadata.name")))
        },
        ..NAME
    },
    Column::string("Controller", "The controller of the class.", |object, _| {
        json!(text(object, "spec.controller"))
    }),
    Column::string(
        "Parameters",
        "The object that holds the controller's parameters.",
        |object, _| json!(parameters(at(object, "spec.parameters"))),
    ),
    AGE,
]);

fn parameters(parameters: &Value) -> String {
    if parameters.is_null() {
        return "<none>".to_owned();
    }
    let (kind, name) = (text(parameters, "kind"), text(parameters, "name"));
    match at(parameters, "apiGroup").as_str() {
        Some(group) => format!("{kind}.{group}/{name}"),
        None => format!("{kind}/{name}"),
    }
}
