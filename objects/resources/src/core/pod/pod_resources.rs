//! Pod-level resources (`spec.resources`): their defaults, and their relation to the resources of
//! the containers. *Source*: KEP-2837, as kube-apiserver 1.37 follows it.

use std::collections::HashMap;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::edit;
use schema::Value;
use values::usage::ResourceSide::{Limits, Requests};
use values::usage::{Amounts, is_pod_level_resource, resources_of_containers};

fn is_huge_pages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Adds the amounts of `defaults` that `amounts` lacks.
fn fill(amounts: &mut Amounts, defaults: &Amounts) {
    for (name, amount) in defaults.iter().filter(|(name, _)| is_pod_level_resource(name)) {
        if amounts.get(name).is_none() {
            amounts.set(name, amount.clone());
        }
    }
}

/// Fills the missing pod-level requests and limits from the containers, if the pod sets any.
pub(super) fn set_defaults(pod: &mut Value) {
    let spec = &pod["spec"];
    let mut requests = Amounts::from_json(&spec["resources"]["requests"]);
    let mut limits = Amounts::from_json(&spec["resources"]["limits"]);
    if requests.is_empty() && limits.is_empty() {
        return;
    }
    let total_limits = resources_of_containers(spec, Limits);
    fill(
        &mut limits,
        &total_limits.only(|name| is_huge_pages(name) && requests.get(name).is_none()),
    );
    fill(&mut requests, &resources_of_containers(spec, Requests).only(|name| !is_huge_pages(name)));
    fill(&mut requests, &limits);

    // The sum of the containers' limits is a limit only if every container has one.
    let lists = super::CONTAINER_LISTS.map(|list| spec[list].as_array());
    let (mut containers, mut counts) = (0, HashMap::<&str, usize>::new());
    for container in lists.into_iter().flatten().flatten() {
        containers += 1;
        for name in
            container["resources"]["limits"].as_object().into_iter().flat_map(|it| it.keys())
        {
            *counts.entry(name).or_default() += 1;
        }
    }
    let is_limited =
        |name: &str| requests.get(name).is_some() && counts.get(name) == Some(&containers);
    let mut defaults = total_limits.only(is_limited);
    defaults.raise_to(&requests.only(is_limited));
    fill(&mut limits, &defaults);

    edit::with(pod, "spec.resources", |resources| {
        for (side, amounts) in [("requests", requests), ("limits", limits)] {
            if !amounts.is_empty() {
                edit::set(resources, side, amounts.to_json());
            }
        }
    });
}

/// Validates that the pod-level resources cover those of the containers.
pub(super) fn validate_totals(spec: &At, errors: &mut FieldErrors) {
    let resources = spec.at("resources");
    for side in [Requests, Limits] {
        let list = resources.at(side.field());
        let own = Amounts::from_json(list.value);
        for (name, total) in resources_of_containers(spec.value, side).iter() {
            let is_compared = side == Requests || is_huge_pages(name);
            if let Some(own) = own.get(name).filter(|own| is_compared && total > own) {
                let message = format!(
                    "must be greater than or equal to aggregate container {} of {total}",
                    side.field()
                );
                list.key(name).invalid_as(errors, own.to_string(), message);
            }
        }
    }
    let own = Amounts::from_json(resources.at("limits").value);
    let reported = resources.reported_as("containers");
    for (index, container) in spec.at("containers").items().enumerate() {
        for (name, limit) in Amounts::from_json(container.at("resources.limits").value).iter() {
            if let Some(own) = own.get(name).filter(|own| limit > own) {
                let message = format!("must be less than or equal to pod limits of {own}");
                reported.index(index).key(name).reported_as("limits").invalid_as(
                    errors,
                    limit.to_string(),
                    message,
                );
            }
        }
    }
}
