//! A volume belongs to one claim, and no claim or volume is taken from its user.

use serde_json::Value;

use super::super::objects::{
    State, app_of, find_deleted, find_turned, is_placed, name, number, text,
};
use super::Audit;
use crate::histories::store::{elements, uid};

const CLAIMS: &str = "persistentvolumeclaims";

/// No two claims are bound to one volume. The volumes are retained, so that holds for all time.
pub(super) fn check_bindings(audit: &Audit<'_>) {
    let mut bound: Vec<&Value> = Vec::new();
    for change in audit.list_changes(CLAIMS) {
        let Some(claim) = find_turned(change, |it| !text(&it["spec"]["volumeName"]).is_empty())
        else {
            continue;
        };
        audit.counts.add("bindings of volumes checked", 1);
        let volume = &claim["spec"]["volumeName"];
        if let Some(other) = bound.iter().find(|it| it["spec"]["volumeName"] == *volume) {
            audit.report("volumes", change, &format!("{volume} was bound to {}", uid(other)));
        }
        bound.push(claim);
    }
}

/// A volume is released only once its claim is gone.
pub(super) fn check_releases(audit: &Audit<'_>) {
    for change in audit.list_changes("persistentvolumes") {
        let Some(volume) = find_turned(change, |it| it["status"]["phase"] == "Released") else {
            continue;
        };
        let reference = &volume["spec"]["claimRef"];
        let namespace = text(&reference["namespace"]);
        let state = State { store: audit.store, namespace, revision: change.revision };
        if state.get(CLAIMS, text(&reference["name"])).is_some_and(|it| reference["uid"] == uid(it))
        {
            audit.report("volumes", change, "the volume is released, and its claim exists");
        }
    }
}

/// A claim stays as long as a pod uses it that had its node when the claim's deletion began.
pub(super) fn check_claims_in_use(audit: &Audit<'_>) {
    for change in audit.list_changes(CLAIMS).into_iter().filter(|it| it.after.is_none()) {
        let Some(claim) = change.before.as_deref() else { continue };
        audit.counts.add("removals of claims checked", 1);
        let mut earlier = audit.store.changes_of(&change.key).rev();
        let began = earlier.find(|it| it.revision <= change.revision && find_deleted(it).is_some());
        let uses_claim = |pod: &&Value| {
            let mut volumes = elements(&pod["spec"]["volumes"]).iter();
            volumes.any(|it| it["persistentVolumeClaim"]["claimName"] == name(claim))
                && is_placed(pod)
                && pod["metadata"]["deletionGracePeriodSeconds"] != 0
        };
        let then = State::after(audit.store, began.unwrap_or(change));
        for pod in State::after(audit.store, change).list("pods").into_iter().filter(uses_claim) {
            if then.get("pods", name(pod)).is_some_and(|it| uid(it) == uid(pod) && is_placed(it)) {
                audit.report("claims", change, &format!("the pod {} uses the claim", name(pod)));
            }
        }
    }
}

/// A StatefulSet loses a claim only if its policy allows that, and it has been scaled below it.
pub(super) fn check_retention(audit: &Audit<'_>) {
    for change in audit.list_changes(CLAIMS) {
        let Some(claim) = find_deleted(change) else { continue };
        let ordinal = name(claim).rsplit('-').next().and_then(|it| it.parse::<usize>().ok());
        let versions =
            State::after(audit.store, change).list_versions("statefulsets", app_of(claim));
        let is_allowed = versions.iter().any(|set| {
            set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
                && ordinal >= Some(number(&set["spec"]["replicas"]))
        });
        if !is_allowed {
            audit.report("claims", change, "the StatefulSet has to retain the claim");
        }
    }
}
