//! `NodeUnschedulable`: a cordoned node accepts only pods that tolerate the unschedulable taint.

use k8s_openapi::api::core::v1::Taint;

use super::{Cycle, PreFilter, RejectionReason, per_node, unsuitable_if};

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let key = "node.kubernetes.io/unschedulable".to_owned();
    if cycle.pod.tolerates(&Taint { key, effect: "NoSchedule".to_owned(), ..Taint::default() }) {
        return Ok(None);
    }
    per_node(|view| unsuitable_if(view.node.facts.is_cordoned, RejectionReason::NodeUnschedulable))
}
