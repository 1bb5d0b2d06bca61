//! The arguments of plugins (`pluginConfig`), with their defaults and limits.

use std::sync::LazyLock;
use std::time::Duration;

use k8s_openapi::api::core::v1::{NodeAffinity, TopologySpreadConstraint};
use serde::Deserialize;
use serde_json::{Map, Value};
use serde_path_to_error::deserialize;
use values::selector::Operator;

use super::error::FieldProblem::{self, MustBe, Rule};
use super::error::{ConfigFieldError, require, require_in_range};
use crate::snapshot::{HOSTNAME_LABEL, ZONE_LABEL};

#[derive(Debug, Default)]
pub(crate) struct PluginArgs {
    pub(crate) balance: BalanceArgs,
    pub(crate) devices: DeviceArgs,
    pub(crate) fit: FitArgs,
    pub(crate) node_affinity: NodeAffinityArgs,
    pub(crate) pod_affinity: PodAffinityArgs,
    pub(crate) preemption: PreemptionArgs,
    pub(crate) spread: SpreadArgs,
    pub(crate) volume_binding: VolumeBindingArgs,
}

impl PluginArgs {
    pub(super) fn set(
        &mut self,
        plugin: &str,
        mut args: Map<String, Value>,
    ) -> Result<(), FieldProblem> {
        args.retain(|field, _| field != "apiVersion" && field != "kind");
        let args = Value::Object(args);
        let outcome = match plugin {
            "DefaultPreemption" => deserialize(args).map(|args| self.preemption = args),
            "DynamicResources" => deserialize(args).map(|args| self.devices = args),
            "InterPodAffinity" => deserialize(args).map(|args| self.pod_affinity = args),
            "NodeAffinity" => deserialize(args).map(|args| self.node_affinity = args),
            "NodeResourcesBalancedAllocation" => deserialize(args).map(|args| self.balance = args),
            "NodeResourcesFit" => deserialize(args).map(|args| self.fit = args),
            "PodTopologySpread" => deserialize(args).map(|args| self.spread = args),
            "VolumeBinding" => deserialize(args).map(|args| self.volume_binding = args),
            // Compat: arguments for other plugins are ignored without an error.
            _ => Ok(()),
        };
        outcome?;
        self.validate().map_err(|error| FieldProblem::ArgsValue(Box::new(error)))
    }

    fn validate(&self) -> Result<(), ConfigFieldError> {
        let strategy = &self.fit.scoring_strategy;
        for resource in strategy.resources.iter().chain(&self.balance.resources) {
            require_in_range("resources.weight", resource.weight, 0..=100)?;
        }
        if strategy.kind == ScoringKind::RequestedToCapacityRatio {
            validate_curve(&strategy.requested_to_capacity_ratio.shape)?;
        }
        validate_curve(self.volume_binding.curve())?;
        let weight = self.pod_affinity.hard_pod_affinity_weight.unwrap_or_default();
        require_in_range("hardPodAffinityWeight", weight, 0..=100)?;
        let percentage = self.preemption.min_candidate_nodes_percentage.unwrap_or_default();
        require_in_range("minCandidateNodesPercentage", percentage, 0..=100)?;
        require(
            self.preemption.candidates_among(100) > 0,
            "minCandidateNodesPercentage",
            Rule("cannot be zero at the same time as minCandidateNodesAbsolute"),
        )?;
        require(!self.devices.binding_timeout.0.is_zero(), "bindingTimeout", MustBe("positive"))?;
        self.node_affinity.validate()?;
        self.spread.validate()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct BalanceArgs {
    pub(crate) resources: Vec<ResourceWeight>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ResourceWeight {
    pub(crate) name: String,
    pub(crate) weight: u32,
}

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct DeviceArgs {
    /// The time limit for allocating devices on one node. Zero means no limit.
    pub(crate) filter_timeout: ConfigDuration,
    pub(crate) binding_timeout: ConfigDuration,
}

impl Default for DeviceArgs {
    fn default() -> Self {
        Self {
            filter_timeout: ConfigDuration(Duration::from_secs(10)),
            binding_timeout: ConfigDuration(Duration::from_secs(600)),
        }
    }
}

/// A duration written as `1m30s`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct ConfigDuration(pub(crate) Duration);

impl TryFrom<String> for ConfigDuration {
    type Error = FieldProblem;

    fn try_from(text: String) -> Result<Self, FieldProblem> {
        let nanos = u64::try_from(values::duration::parse(&text)?);
        Ok(Self(Duration::from_nanos(nanos.map_err(|_| FieldProblem::Negative(text))?)))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct FitArgs {
    pub(crate) ignored_resources: Vec<String>,
    pub(crate) ignored_resource_groups: Vec<String>,
    pub(crate) scoring_strategy: ScoringStrategy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ScoringStrategy {
    #[serde(rename = "type")]
    pub(crate) kind: ScoringKind,
    pub(crate) resources: Vec<ResourceWeight>,
    pub(crate) requested_to_capacity_ratio: ScoringCurve,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
pub(crate) enum ScoringKind {
    #[default]
    LeastAllocated,
    MostAllocated,
    RequestedToCapacityRatio,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ScoringCurve {
    pub(crate) shape: Vec<CurvePoint>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct CurvePoint {
    utilization: u32,
    score: u32,
}

/// Returns a score from 0 to 100 by linear interpolation between the curve's points, whose own
/// scores range from 0 to 10.
pub(crate) fn score_on_curve(curve: &[CurvePoint], percent: i64) -> i64 {
    let points = curve.iter().map(|it| (i64::from(it.utilization), i64::from(it.score) * 10));
    match (points.clone().rfind(|it| it.0 < percent), points.clone().find(|it| it.0 >= percent)) {
        (Some((x0, y0)), Some((x1, y1))) => y0 + (y1 - y0) * (percent - x0) / (x1 - x0),
        (before, after) => before.or(after).map_or(0, |(_, score)| score),
    }
}

fn validate_curve(curve: &[CurvePoint]) -> Result<(), ConfigFieldError> {
    require(!curve.is_empty(), "shape", Rule("at least one point must be specified"))?;
    let rises = curve.is_sorted_by(|one, next| one.utilization < next.utilization);
    require(rises, "shape", Rule("utilization values must be sorted in increasing order"))?;
    curve.iter().try_for_each(|point| {
        require_in_range("shape.utilization", point.utilization, 0..=100)?;
        require_in_range("shape.score", point.score, 0..=10)
    })
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct NodeAffinityArgs {
    pub(crate) added_affinity: Option<NodeAffinity>,
}

impl NodeAffinityArgs {
    fn validate(&self) -> Result<(), ConfigFieldError> {
        let Some(added) = &self.added_affinity else { return Ok(()) };
        let required = added.required_during_scheduling_ignored_during_execution.iter();
        let preferred = added.preferred_during_scheduling_ignored_during_execution.iter().flatten();
        let terms = required
            .flat_map(|it| &it.node_selector_terms)
            .chain(preferred.map(|it| &it.preference));
        let lists = terms.flat_map(|term| [&term.match_expressions, &term.match_fields]);
        match lists
            .flatten()
            .flatten()
            .find(|it| Operator::from_node_selector_name(&it.operator).is_none())
        {
            Some(invalid) => {
                Err(FieldProblem::Unsupported(invalid.operator.clone()).at("addedAffinity"))
            }
            None => Ok(()),
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PodAffinityArgs {
    pub(crate) hard_pod_affinity_weight: Option<u32>,
    pub(crate) ignore_preferred_terms_of_existing_pods: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PreemptionArgs {
    min_candidate_nodes_percentage: Option<u32>,
    min_candidate_nodes_absolute: Option<usize>,
}

impl PreemptionArgs {
    /// Returns how many preemption candidates are enough to stop the search among `nodes` nodes.
    pub(crate) fn candidates_among(&self, nodes: usize) -> usize {
        let share = nodes * self.min_candidate_nodes_percentage.unwrap_or(10) as usize / 100;
        share.max(self.min_candidate_nodes_absolute.unwrap_or(100))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct SpreadArgs {
    default_constraints: Vec<TopologySpreadConstraint>,
    pub(crate) defaulting_type: SpreadDefaulting,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
pub(crate) enum SpreadDefaulting {
    #[default]
    #[serde(alias = "")]
    System,
    List,
}

impl SpreadArgs {
    /// Returns the default topology spread constraints, for pods that specify none.
    pub(crate) fn constraints(&self) -> &[TopologySpreadConstraint] {
        static SYSTEM: LazyLock<[TopologySpreadConstraint; 2]> = LazyLock::new(|| {
            [(HOSTNAME_LABEL, 3), (ZONE_LABEL, 5)].map(|(key, max_skew)| TopologySpreadConstraint {
                topology_key: key.to_owned(),
                max_skew,
                when_unsatisfiable: "ScheduleAnyway".to_owned(),
                ..TopologySpreadConstraint::default()
            })
        });
        match self.defaulting_type {
            SpreadDefaulting::System => &*SYSTEM,
            SpreadDefaulting::List => &self.default_constraints,
        }
    }

    fn validate(&self) -> Result<(), ConfigFieldError> {
        self.default_constraints.iter().try_for_each(|it| {
            let is_list = self.defaulting_type == SpreadDefaulting::List;
            require(is_list, "defaultingType", MustBe("List when defaultConstraints are given"))?;
            require(it.max_skew > 0, "maxSkew", MustBe("greater than 0"))?;
            require(!it.topology_key.is_empty(), "topologyKey", FieldProblem::Required)?;
            require(it.label_selector.is_none(), "labelSelector", FieldProblem::Forbidden)?;
            let is_known = matches!(&*it.when_unsatisfiable, "DoNotSchedule" | "ScheduleAnyway");
            require(is_known, "whenUnsatisfiable", MustBe("DoNotSchedule or ScheduleAnyway"))
        })
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct VolumeBindingArgs {
    bind_timeout_seconds: Option<u32>,
    shape: Vec<CurvePoint>,
}

impl VolumeBindingArgs {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.bind_timeout_seconds.unwrap_or(600).into())
    }

    pub(crate) fn curve(&self) -> &[CurvePoint] {
        const MOST_SPACE: &[CurvePoint] =
            &[CurvePoint { utilization: 0, score: 10 }, CurvePoint { utilization: 100, score: 0 }];
        if self.shape.is_empty() { MOST_SPACE } else { &self.shape }
    }
}
