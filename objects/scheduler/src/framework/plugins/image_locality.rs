//! `ImageLocality`: prefers nodes that already have the pod's large images.

use super::{Cycle, NodeInfo, SCORE_MAX};

/// The total image size below which a node scores zero.
const BYTES_MIN: i64 = 23 << 20;
/// The size per image at which a node gets the maximum score.
const IMAGE_BYTES_MAX: i64 = 1000 << 20;

pub(super) fn score(cycle: &Cycle<'_>, nodes: &[&NodeInfo]) -> Option<Vec<i64>> {
    let mounted = cycle.pod.volumes().iter().filter_map(|it| it.image.as_ref()?.reference.as_ref());
    let names: Vec<_> =
        cycle.pod.containers().filter_map(|it| it.image.as_ref()).chain(mounted).collect();
    let images: Vec<_> =
        names.iter().filter_map(|name| cycle.snapshot.images.get(&with_tag(name))).collect();
    if images.is_empty() {
        return None;
    }
    let bytes_max = IMAGE_BYTES_MAX * names.len() as i64;
    let scores = nodes.iter().map(|node| {
        // An image that few nodes have counts less. Otherwise all pods that use the image would
        // crowd onto those nodes.
        let weighted = images.iter().filter_map(|sizes| {
            let share = sizes.len() as f64 / cycle.snapshot.node_count() as f64;
            Some(*sizes.get(&node.slot)? as f64 * share)
        });
        let bytes = (weighted.sum::<f64>() as i64).clamp(BYTES_MIN, bytes_max);
        SCORE_MAX * (bytes - BYTES_MIN) / (bytes_max - BYTES_MIN)
    });
    Some(scores.collect())
}

fn with_tag(image: &str) -> String {
    if image.rfind(':') > image.rfind('/') { image.to_owned() } else { format!("{image}:latest") }
}
