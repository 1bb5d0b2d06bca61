//! A profile: the plugins and arguments for the pods with one `schedulerName`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Map, Value};

use super::args::PluginArgs;
use super::error::{ConfigFieldError, FieldProblem, require, require_in_range};
use crate::framework::plugins::{PLUGINS, SchedulerPlugin};

type WeightedPlugins = Vec<(&'static SchedulerPlugin, i64)>;

/// The extension points that cannot be configured separately: a plugin's work at these points is
/// enabled together with its filter or score.
const DEPENDENT_POINTS: [&str; 9] = [
    "preFilter",
    "preScore",
    "reserve",
    "permit",
    "preBind",
    "postBind",
    "placementGenerate",
    "placementScore",
    "podGroupPostFilter",
];

#[derive(Debug)]
pub(crate) struct SchedulerProfile {
    pub(crate) filters: Vec<&'static SchedulerPlugin>,
    pub(crate) scores: WeightedPlugins,
    pub(crate) waits_for_gates: bool,
    pub(crate) waits_for_claims: bool,
    pub(crate) frees_claims: bool,
    pub(crate) preempts: bool,
    /// The percentage of nodes to score. With 0, the percentage decreases as the cluster grows.
    pub(crate) percentage_to_score: usize,
    pub(crate) args: PluginArgs,
}

impl SchedulerProfile {
    pub(crate) fn filters_by(&self, name: &str) -> bool {
        self.filters.iter().any(|plugin| plugin.name == name)
    }
}

/// A profile as written in the configuration file.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct ProfileEntry {
    pub(super) scheduler_name: Option<String>,
    percentage_of_nodes_to_score: Option<u32>,
    plugins: BTreeMap<String, PluginSwitches>,
    plugin_config: Vec<ArgsEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PluginSwitches {
    enabled: Vec<PluginEntry>,
    disabled: Vec<PluginEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PluginEntry {
    name: String,
    weight: u32,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ArgsEntry {
    name: String,
    args: Map<String, Value>,
}

impl ProfileEntry {
    pub(super) fn resolve(mut self, percentage: u32) -> Result<SchedulerProfile, ConfigFieldError> {
        let percentage = self.percentage_of_nodes_to_score.unwrap_or(percentage);
        require_in_range("percentageOfNodesToScore", percentage, 0..=100)?;
        let defaults: Vec<_> = PLUGINS.iter().map(|plugin| (plugin, plugin.weight)).collect();
        let all = self.take_point("multiPoint", &defaults)?;
        for point in DEPENDENT_POINTS {
            self.take_point(point, &all)?;
        }
        for point in ["queueSort", "bind"] {
            let plugins = self.take_point(point, &all)?;
            let problem = FieldProblem::Rule("one plugin is required");
            require(!plugins.is_empty(), &format!("plugins.{point}"), problem)?;
        }
        let gates = self.take_point("preEnqueue", &all)?;
        let post_filters = self.take_point("postFilter", &all)?;
        let mut profile = SchedulerProfile {
            filters: self.take_point("filter", &all)?.into_iter().map(|it| it.0).collect(),
            scores: self.take_point("score", &all)?,
            waits_for_gates: position(&gates, "SchedulingGates").is_some(),
            waits_for_claims: position(&gates, "DynamicResources").is_some(),
            frees_claims: position(&post_filters, "DynamicResources").is_some(),
            preempts: position(&post_filters, "DefaultPreemption").is_some(),
            percentage_to_score: percentage as usize,
            args: PluginArgs::default(),
        };
        if let Some(unknown) = self.plugins.keys().next() {
            return Err(FieldProblem::UnknownField(unknown.clone()).at("plugins"));
        }
        let mut names = BTreeSet::new();
        for ArgsEntry { name, args } in self.plugin_config {
            let is_new = names.insert(name.clone());
            require(is_new, "pluginConfig", FieldProblem::Duplicate(name.clone()))?;
            let path = format!("pluginConfig[{name}]");
            profile.args.set(&name, args).map_err(|problem| problem.at(&path))?;
        }
        Ok(profile)
    }

    /// Returns the plugins of an extension point: the inherited plugins, adjusted by the point's
    /// `enabled` and `disabled` lists.
    fn take_point(
        &mut self,
        point: &str,
        inherited: &WeightedPlugins,
    ) -> Result<WeightedPlugins, ConfigFieldError> {
        let PluginSwitches { enabled, disabled } = self.plugins.remove(point).unwrap_or_default();
        let mut plugins = inherited.clone();
        plugins.retain(|(plugin, _)| {
            extends(plugin, point)
                && disabled.iter().all(|it| it.name != "*" && it.name != plugin.name)
        });
        let (mut first, mut names) = (Vec::new(), BTreeSet::new());
        let path = format!("plugins.{point}");
        for PluginEntry { name, weight } in &enabled {
            let plugin = PLUGINS.iter().find(|plugin| plugin.name == name);
            let plugin =
                plugin.ok_or_else(|| FieldProblem::UnknownPlugin(name.clone()).at(&path))?;
            let is_extension = extends(plugin, point);
            require(is_extension, &path, FieldProblem::WrongExtensionPoint(name.clone()))?;
            require(names.insert(name), &path, FieldProblem::DuplicatePlugin(name.clone()))?;
            let entry = (plugin, i64::from(*weight.max(&1)));
            // Compat: an inherited plugin that is enabled again at a specific extension point runs
            // before the other plugins.
            match position(&plugins, name) {
                Some(at) if point == "multiPoint" => plugins[at] = entry,
                Some(at) => {
                    plugins.remove(at);
                    first.push(entry);
                }
                None => plugins.push(entry),
            }
        }
        Ok([first, plugins].concat())
    }
}

fn position(plugins: &WeightedPlugins, name: &str) -> Option<usize> {
    plugins.iter().position(|(plugin, _)| plugin.name == name)
}

fn extends(plugin: &SchedulerPlugin, point: &str) -> bool {
    match point {
        "filter" | "preFilter" => plugin.filter.is_some(),
        "score" | "preScore" => plugin.score.is_some(),
        "postFilter" => matches!(plugin.name, "DefaultPreemption" | "DynamicResources"),
        "queueSort" => plugin.name == "PrioritySort",
        "bind" => plugin.name == "DefaultBinder",
        _ => true,
    }
}
