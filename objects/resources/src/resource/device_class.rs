//! DeviceClass: a category of devices that pods can claim.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, NAME, Printer};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};

use super::devices::{self, LIST_MAX};
use super::names;

/// The validation, storage rules and table columns of DeviceClass.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::LongName,
        create: |class, errors| validate_class(&class.at("spec"), errors),
        update: |class, _, errors| validate_class(&class.at("spec"), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Content,
        returns_deleted: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("resource.k8s.io", "DeviceClass")
};

fn validate_class(spec: &At, errors: &mut FieldErrors) {
    devices::validate_selectors(&spec.at("selectors"), errors);
    let configs = spec.at("config");
    if devices::check_max_items(&configs, LIST_MAX, errors) {
        configs.items().for_each(|config| devices::validate_config(&config, errors));
    }
    checks::format_if_set(&spec.at("extendedResourceName"), errors, names::check_extended_resource);
}

pub(super) const COLUMNS: Printer = Printer::of(&[NAME, AGE]);
