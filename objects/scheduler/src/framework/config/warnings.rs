//! The mistakes in a configuration file for which kube-scheduler exits. Compat: Engram 0.3.0
//! started with them, so they only cause warnings.

use std::collections::HashSet;

use k8s_openapi::api::core::v1::NodeAffinity;
use serde::Deserialize as _;
use serde_json::{Value, json};
use values::formats::qualified_name;
use values::selector::{LabelSelector, Operator};

use super::args::ConfigDuration;
use crate::framework::extender::items;

const REMOVED_PLUGINS: [&str; 4] = ["AzureDiskLimits", "CinderLimits", "EBSLimits", "GCEPDLimits"];

/// Extension points with all their plugins. Enabling another plugin there has no effect.
const POINTS: [(&str, &[&str]); 5] = [
    ("preEnqueue", &["SchedulingGates", "DynamicResources", "DefaultPreemption"]),
    ("reserve", &["VolumeBinding", "DynamicResources"]),
    ("permit", &[]),
    ("preBind", &["VolumeBinding", "DynamicResources"]),
    ("postBind", &[]),
];

/// Returns a warning for each mistake in a file that is otherwise valid.
pub(super) fn find_warnings(file: &Value) -> Vec<String> {
    let mut found = Mistakes::default();
    found.require(
        file["parallelism"].as_i64().is_none_or(|it| it > 0),
        "parallelism",
        "must be positive",
    );
    for (index, profile) in items(&file["profiles"]).enumerate() {
        found.parent = format!("profiles[{index}].plugins.");
        found.check_plugins(&profile["plugins"], &file["profiles"][0]["plugins"]);
        for entry in items(&profile["pluginConfig"]) {
            let plugin = text(&entry["name"]);
            found.parent = format!("profiles[{index}].pluginConfig[{plugin}].");
            found.check_args(plugin, &entry["args"]);
        }
    }
    let mut managed = HashSet::new();
    for (index, extender) in items(&file["extenders"]).enumerate() {
        found.parent = format!("extenders[{index}].");
        let are_new = items(&extender["managedResources"]).all(|it| managed.insert(&it["name"]));
        found.require(are_new, "managedResources", "a resource is listed twice");
        found.parent += "tlsConfig.";
        found.check_tls(&extender["tlsConfig"]);
    }
    found.warnings
}

#[derive(Default)]
struct Mistakes {
    /// The path of the object that is being checked, with a trailing dot.
    parent: String,
    warnings: Vec<String>,
}

impl Mistakes {
    fn require(&mut self, holds: bool, field: &str, problem: &str) {
        if !holds {
            let path = format!("{}{field}", self.parent);
            self.warnings
                .push(format!("kube-scheduler would reject its configuration: {path}: {problem}"));
        }
    }

    fn check_plugins(&mut self, plugins: &Value, of_first_profile: &Value) {
        for (point, known) in POINTS {
            let are_known =
                items(&plugins[point]["enabled"]).all(|it| known.contains(&text(&it["name"])));
            self.require(are_known, point, "a plugin does not extend this point");
        }
        let [own, first] = [plugins, of_first_profile].map(|it| &it["queueSort"]);
        let is_same =
            ["enabled", "disabled"].iter().all(|list| items(&own[list]).eq(items(&first[list])));
        self.require(is_same, "queueSort", "differs from the first profile");
    }

    fn check_args(&mut self, plugin: &str, args: &Value) {
        self.require(!REMOVED_PLUGINS.contains(&plugin), "name", "the plugin no longer exists");
        let is_own = args["kind"].as_str().is_none_or(|kind| kind == format!("{plugin}Args"));
        self.require(is_own, "kind", "belongs to another plugin");
        match plugin {
            "DynamicResources" => {
                let timeout = ConfigDuration::deserialize(&args["bindingTimeout"]).ok();
                let is_long = timeout.is_none_or(|it| it.0.as_secs() > 0);
                self.require(is_long, "bindingTimeout", "is shorter than a second");
            }
            "NodeAffinity" => self.check_affinity(&args["addedAffinity"]),
            "NodeResourcesBalancedAllocation" => {
                let mut names = HashSet::new();
                for resource in items(&args["resources"]) {
                    self.require(
                        names.insert(&resource["name"]),
                        "resources",
                        "a resource is listed twice",
                    );
                    let is_plain = resource["weight"].as_u64().is_none_or(|it| it <= 1);
                    self.require(is_plain, "resources.weight", "has no effect");
                }
            }
            "NodeResourcesFit" => self.check_fit(args),
            "PodTopologySpread" => {
                let mut seen = HashSet::new();
                for constraint in items(&args["defaultConstraints"]) {
                    let key = &constraint["topologyKey"];
                    self.require(
                        is_name(key),
                        "defaultConstraints.topologyKey",
                        "is not the key of a label",
                    );
                    let is_new = seen.insert((key, &constraint["whenUnsatisfiable"]));
                    self.require(is_new, "defaultConstraints", "a constraint is repeated");
                }
            }
            _ => {}
        }
    }

    fn check_affinity(&mut self, affinity: &Value) {
        let understood = json!(NodeAffinity::deserialize(affinity).ok());
        if let Some(field) = find_unknown_field(affinity, &understood) {
            self.require(
                false,
                "addedAffinity",
                &format!("the unknown field `{field}` is ignored"),
            );
        }
        let required = &affinity["requiredDuringSchedulingIgnoredDuringExecution"];
        let preferred = items(&affinity["preferredDuringSchedulingIgnoredDuringExecution"]);
        let terms =
            items(&required["nodeSelectorTerms"]).chain(preferred.map(|it| &it["preference"]));
        for expression in terms.flat_map(|term| items(&term["matchExpressions"])) {
            if Operator::from_label_selector_name(text(&expression["operator"])).is_some()
                && let Err(error) =
                    LabelSelector::from_object(&json!({"matchExpressions": [expression]}))
            {
                self.require(false, "addedAffinity", &error.to_string());
            }
        }
    }

    fn check_fit(&mut self, args: &Value) {
        let are_names = items(&args["ignoredResources"]).all(is_name);
        self.require(are_names, "ignoredResources", "an entry is not the name of a resource");
        let are_groups =
            items(&args["ignoredResourceGroups"]).all(|it| is_name(it) && !text(it).contains('/'));
        self.require(are_groups, "ignoredResourceGroups", "an entry is not the name of a group");
        let strategy = &args["scoringStrategy"];
        let has_type = strategy.is_null() || strategy["type"].is_string();
        self.require(has_type, "scoringStrategy.type", "is missing, so LeastAllocated is used");
        self.require(
            strategy["requestedToCapacityRatio"].is_null()
                || strategy["type"] == "RequestedToCapacityRatio",
            "scoringStrategy.requestedToCapacityRatio",
            "has no effect with this type",
        );
    }

    fn check_tls(&mut self, tls: &Value) {
        for field in ["caFile", "certFile", "keyFile"] {
            let (path, data) = (text(&tls[field]), text(&tls[field.replace("File", "Data")]));
            self.require(
                path.is_empty() || !data.is_empty() || std::path::Path::new(path).exists(),
                field,
                "the file does not exist",
            );
        }
        let has_ca = ["caFile", "caData"].iter().any(|field| !text(&tls[field]).is_empty());
        self.require(!(has_ca && tls["insecure"] == true), "insecure", "contradicts the CA");
    }
}

/// Returns a field of `given`, at any depth, that `understood` lacks.
fn find_unknown_field<'a>(given: &'a Value, understood: &Value) -> Option<&'a str> {
    match given {
        Value::Object(fields) => {
            fields.iter().find_map(|(name, value)| match understood.get(name) {
                Some(other) => find_unknown_field(value, other),
                None => Some(name.as_str()),
            })
        }
        _ => items(given)
            .zip(items(understood))
            .find_map(|(one, other)| find_unknown_field(one, other)),
    }
}

fn is_name(value: &Value) -> bool {
    qualified_name(text(value)).is_empty()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
