//! At most one changing update succeeds from each version, and it replaces that very version.

use std::collections::BTreeMap;

use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{ApiHistory, COUNT, Call, Outcome, Request, annotation};
use crate::histories::store::StoreHistory;

const RULE: &str = "one-winner";

pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    let mut contests = BTreeMap::<(&str, u64), Vec<&Call>>::new();
    for call in &api.calls {
        if let Request::Update { from } = call.request {
            contests.entry((&call.key, from)).or_default().push(call);
        }
    }
    counts.add("checked contests", contests.len() as u64);
    let mut findings = Vec::new();
    for (&(key, from), calls) in &contests {
        let next = store.changes_of(key).find(|change| change.revision > from);
        let winners = Vec::from_iter(calls.iter().filter_map(|call| match &call.outcome {
            Outcome::Done(reply) => Some(reply.revision),
            _ => None,
        }));
        let has_unknown = calls.iter().any(|call| call.outcome == Outcome::Unknown);
        counts.add(
            "won contests with an unknown outcome",
            (has_unknown && winners.len() == 1).into(),
        );
        let fault = match winners[..] {
            [] => continue,
            [revision] if next.is_some_and(|next| next.revision == revision) => continue,
            [_] => "an update did not replace its version",
            _ => "several updates of one version succeeded",
        };
        findings.push(Finding::new(RULE, format!("{fault}: {}", describe(calls))));
    }
    for change in store.changes() {
        let (Some(before), Some(after)) = (&change.before, &change.after) else { continue };
        if annotation(before, COUNT) == annotation(after, COUNT) {
            continue;
        }
        let from = store.last_change(&change.key, change.revision - 1).map_or(0, |it| it.revision);
        let calls = contests.get(&(change.key.as_str(), from)).map_or(&[][..], Vec::as_slice);
        if !calls.iter().any(|call| call.may_have_caused(change.revision)) {
            let message = format!(
                "no update of {} from {from} explains the count at {}: {}",
                change.key,
                change.revision,
                describe(calls)
            );
            // Any server error of kube-apiserver may hide a write.
            let is_hidden = calls.iter().any(|it| matches!(it.outcome, Outcome::Rejected(500..)));
            findings.push(Finding { binds_kubernetes: !is_hidden, ..Finding::new(RULE, message) });
        }
    }
    findings
}

fn describe(calls: &[&Call]) -> String {
    Vec::from_iter(calls.iter().map(ToString::to_string)).join("; ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::examples::*;
    use super::*;

    #[test]
    fn one_update_of_a_version_wins() {
        use Outcome::{Rejected, Unknown};
        for (stored_counts, outcomes, expected) in [
            (["0", "1", "1"], [done(3), Rejected(409)], None),
            (["0", "1", "1"], [done(3), Unknown], None),
            (["0", "1", "1"], [Unknown, Rejected(409)], None),
            (["0", "0", "0"], [Rejected(409), Rejected(409)], None),
            (["0", "1", "1"], [done(3), done(3)], Some("several updates")),
            (["0", "1", "1"], [done(4), Unknown], Some("did not replace")),
            (["0", "1", "1"], [Rejected(409), Rejected(409)], Some("explains the count at 3")),
            (["0", "0", "1"], [Unknown, Rejected(409)], Some("explains the count at 4")),
        ] {
            let writes =
                stored_counts.map(|it| (A, object("u", json!({"annotations": {COUNT: it}}))));
            let calls = outcomes.map(|it| call(A, Request::Update { from: 2 }, [2, 4], it));
            assert_verdict(check, &writes, &with_calls(calls), expected);
        }
    }
}
