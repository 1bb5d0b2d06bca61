//! The result of one check of `doctor`.

use proto::admin;

/// The severity of a finding, ordered from least to most severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DoctorVerdict {
    /// The check could not be run, which in itself does not indicate a problem in the cluster.
    Skipped,
    Healthy,
    Warning,
    Bad,
}

impl DoctorVerdict {
    pub(super) fn of(finding: &admin::Finding) -> Self {
        let mut others = [Self::Skipped, Self::Healthy, Self::Warning].into_iter();
        others.find(|it| it.as_str() == finding.verdict).unwrap_or(Self::Bad)
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Skipped => "skipped",
            Self::Healthy => "ok",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }

    /// Returns the exit code of `doctor` when this is its most severe verdict.
    pub(super) fn exit_code(self) -> u8 {
        match self {
            Self::Skipped | Self::Healthy => 0,
            Self::Warning => 1,
            Self::Bad => 2,
        }
    }
}

/// The result of a check: its verdict, the evidence and the recommended next step.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) verdict: DoctorVerdict,
    pub(super) evidence: String,
    pub(super) next: Option<String>,
}

impl Finding {
    pub(super) fn ok(check: &'static str, evidence: String) -> Self {
        Self { check, verdict: DoctorVerdict::Healthy, evidence, next: None }
    }

    pub(super) fn skipped(check: &'static str, evidence: String) -> Self {
        Self { verdict: DoctorVerdict::Skipped, ..Self::ok(check, evidence) }
    }

    /// Returns the finding for a check that could not reach any member.
    pub(super) fn unchecked(check: &'static str) -> Self {
        Self::skipped(check, "no member could be checked".to_owned())
    }

    pub(super) fn warning(check: &'static str, evidence: String) -> Self {
        Self { verdict: DoctorVerdict::Warning, ..Self::ok(check, evidence) }
    }

    pub(super) fn bad(check: &'static str, evidence: String) -> Self {
        Self { verdict: DoctorVerdict::Bad, ..Self::ok(check, evidence) }
    }

    #[must_use]
    pub(super) fn with_next_step(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }

    /// Merges the findings for several members into one that has the worst verdict and the evidence
    /// of every part that is not OK. The result is OK only if at least one part is OK; its evidence
    /// then starts with `ok_evidence`.
    pub(super) fn worst(check: &'static str, parts: Vec<Finding>, ok_evidence: String) -> Self {
        let Some(verdict) = parts.iter().map(|part| part.verdict).max() else {
            return Self::unchecked(check);
        };
        let others = parts.iter().filter(|part| part.verdict != DoctorVerdict::Healthy);
        let summary = (verdict == DoctorVerdict::Healthy).then_some(ok_evidence);
        let evidence = summary.into_iter().chain(others.map(|part| part.evidence.clone()));
        let evidence = evidence.collect::<Vec<_>>().join("; ");
        let mut worst = parts.into_iter().filter(|part| part.verdict == verdict);
        Self { check, verdict, evidence, next: worst.find_map(|part| part.next) }
    }

    pub(super) fn into_message(self) -> admin::Finding {
        admin::Finding {
            check: self.check.to_owned(),
            verdict: self.verdict.as_str().to_owned(),
            evidence: self.evidence,
            next: self.next.unwrap_or_default(),
        }
    }
}
