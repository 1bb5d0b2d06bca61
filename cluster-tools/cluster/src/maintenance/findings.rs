//! The list of findings that `status`, `engram doctor --local` and the console share.

use proto::admin::Finding;

use super::survey::Survey;
use crate::folder::{LocalServer, SYSTEM_FOLDER};
use crate::folder_flag::{add_folders, quote};

/// The store's checks that the checks of the servers replace, because their advice would bypass
/// `engram cluster`.
const REPLACED_CHECKS: [&str; 7] =
    ["certificates", "clocks", "leader", "learners", "members", "quorum", "versions"];

#[derive(Default)]
pub(super) struct Findings(pub(super) Vec<Finding>);

impl Findings {
    /// Adds faults that make the cluster unhealthy.
    pub(super) fn fail(&mut self, check: &str, texts: impl IntoIterator<Item = String>) {
        texts.into_iter().for_each(|text| self.add(check, "bad", text));
    }

    /// Adds findings that need attention, but do not affect the servers yet.
    pub(super) fn warn(&mut self, check: &str, texts: impl IntoIterator<Item = String>) {
        texts.into_iter().for_each(|text| self.add(check, "warning", text));
    }

    /// Reports that a check has passed, unless it has a finding.
    pub(super) fn pass(&mut self, check: &str, text: String) {
        if !self.has(check) {
            self.add(check, "ok", text);
        }
    }

    pub(super) fn add(&mut self, check: &str, verdict: &str, evidence: String) {
        self.0.push(Finding {
            check: check.into(),
            verdict: verdict.into(),
            evidence,
            next: String::new(),
        });
    }

    pub(super) fn has(&self, check: &str) -> bool {
        self.0.iter().any(|it| it.check == check)
    }

    /// Adds the findings of the store's own checks, with the advice that suits a cluster.
    pub(super) fn add_store(&mut self, findings: Vec<Finding>, quota_bytes: Option<i64>) {
        let raise = quota_bytes.map(|bytes| {
            let setting = format!("store-arg=quota-backend-bytes={}", bytes.saturating_mul(2));
            format!("delete data, or run `engram cluster settings apply --set {setting}`")
        });
        for mut it in findings.into_iter().filter(|it| !REPLACED_CHECKS.contains(&&*it.check)) {
            it.next = match (&*it.check, &raise) {
                _ if it.next.is_empty() => it.next,
                _ if it.next.contains("member replace") => {
                    "a damaged server repairs itself: see `engram ctl repair status`".to_owned()
                }
                ("disk", _) => "move the server's folder to a faster disk".to_owned(),
                ("quota", Some(raise)) => raise.clone(),
                ("alarms", Some(raise)) if it.next.contains("disarm") => {
                    format!("{raise}; then run `engram ctl alarm disarm`")
                }
                _ => it.next,
            };
            self.0.push(it);
        }
    }

    /// Points each command in the advice at the folder of the server on which it is to run.
    pub(super) fn localize(&mut self, local: &LocalServer, survey: &Survey) {
        const RESTORE: &str = "engram backup restore --cluster";
        let own = local.folder.quote_unless_default();
        let find_folder = |name: &str| {
            let mut others = survey.voters().filter(|it| it.server.id != local.state.server.id);
            let Some(other) = others.find(|it| it.server.name == name) else { return own.clone() };
            other.report()?.folder.as_deref().filter(|it| *it != SYSTEM_FOLDER).map(quote)
        };
        let flag = own.as_ref().map_or("--local".to_owned(), |path| format!("--local={path}"));
        let restore =
            own.as_ref().map_or(RESTORE.to_owned(), |path| format!("{RESTORE} --data-dir={path}"));
        for text in self.0.iter_mut().flat_map(|it| [&mut it.evidence, &mut it.next]) {
            let pointed = cluster_tools::ctl::point_advice(text, &flag).replace(RESTORE, &restore);
            *text = add_folders(&pointed, |_, place| find_folder(place));
        }
    }

    /// Returns the faults and then the warnings, as sentences.
    pub(super) fn list_advice(&self) -> Vec<String> {
        let with = |verdict| self.0.iter().filter(move |it| it.verdict == verdict);
        let texts = with("bad").chain(with("warning")).map(|it| match it.next.is_empty() {
            true => it.evidence.clone(),
            false => format!("Store ({}): {}. Next: {}.", it.check, it.evidence, it.next),
        });
        texts.collect()
    }
}
