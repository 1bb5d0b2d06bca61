//! What a check found.

use super::super::show::{Doc, MapBuilder};

/// How bad it is; the order is that of badness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DoctorVerdict {
    /// The check could not be made, which by itself is no fault of the cluster.
    Skipped,
    Well,
    Warning,
    Bad,
}

impl DoctorVerdict {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Skipped => "skipped",
            Self::Well => "ok",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }

    /// The exit code of a doctor whose worst finding this is.
    pub(super) fn exit_code(self) -> u8 {
        match self {
            Self::Skipped | Self::Well => 0,
            Self::Warning => 1,
            Self::Bad => 2,
        }
    }
}

/// Verdict, evidence and the next command.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) verdict: DoctorVerdict,
    pub(super) evidence: String,
    pub(super) next: Option<String>,
}

impl Finding {
    pub(super) fn well(check: &'static str, evidence: String) -> Self {
        Self { check, verdict: DoctorVerdict::Well, evidence, next: None }
    }

    pub(super) fn skipped(check: &'static str, evidence: String) -> Self {
        Self { verdict: DoctorVerdict::Skipped, ..Self::well(check, evidence) }
    }

    /// The finding of a check that reached no member.
    pub(super) fn unchecked(check: &'static str) -> Self {
        Self::skipped(check, "no member could be checked".to_owned())
    }

    pub(super) fn warning(check: &'static str, evidence: String) -> Self {
        Self { verdict: DoctorVerdict::Warning, ..Self::well(check, evidence) }
    }

    pub(super) fn bad(check: &'static str, evidence: String) -> Self {
        Self { verdict: DoctorVerdict::Bad, ..Self::well(check, evidence) }
    }

    #[must_use]
    pub(super) fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }

    pub(super) fn needs_attention(&self) -> bool {
        self.verdict > DoctorVerdict::Well
    }

    /// Merges the findings for several members: the worst verdict, with the evidence of each part
    /// that is not well. The result is well only if at least one part is; `well` is its evidence.
    pub(super) fn worst(check: &'static str, parts: Vec<Finding>, well: String) -> Self {
        let Some(verdict) = parts.iter().map(|part| part.verdict).max() else {
            return Self::unchecked(check);
        };
        let others = parts.iter().filter(|part| part.verdict != DoctorVerdict::Well);
        let summary = (verdict == DoctorVerdict::Well).then_some(well);
        let evidence = summary.into_iter().chain(others.map(|part| part.evidence.clone()));
        let evidence = evidence.collect::<Vec<_>>().join("; ");
        let mut worst = parts.into_iter().filter(|part| part.verdict == verdict);
        Self { check, verdict, evidence, next: worst.find_map(|part| part.next) }
    }

    pub(super) fn document(&self) -> Doc {
        MapBuilder::new()
            .with("check", self.check)
            .with("verdict", self.verdict.word())
            .with("evidence", &self.evidence)
            .some("next", self.next.clone())
            .into()
    }
}
