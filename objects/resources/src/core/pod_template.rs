//! PodTemplate: a standalone pod template.

use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::{join_container_field, labels};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use serde_json::json;

use super::pod::{default_template, template_warnings, validate_template};

/// The definition of the PodTemplate kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields: |new, old| {
            super::pod::drop_disabled_template_fields(new, old, "template")
        },
        name: NameRule::Subdomain,
        default: |object| default_template(object, "template"),
        warnings: |new, old| template_warnings(new, old, "template"),
        create: |object, errors| validate_template(&object.at("template"), errors),
        update: |new, _, errors| validate_template(&new.at("template"), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Content,
        returns_deleted: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("", "PodTemplate")
};

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Containers", "The names of the containers.", |object, _| {
        join_container_field(object, "template", "name")
    }),
    Column::string("Images", "The images of the containers.", |object, _| {
        join_container_field(object, "template", "image")
    }),
    Column::string("Pod Labels", "The labels of the pod template.", |object, _| {
        json!(labels(object, "template.metadata.labels"))
    }),
]);
