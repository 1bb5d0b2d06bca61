//! Decides whether the local server may continue alone.
//!
//! Invariant: a recovery is rejected while the running servers could form a quorum, or while one of
//! them reports a newer log.
//!
//! Must not know: the network, files and clocks.

use super::survey::{Contact, Survey};
use crate::roster::majority;
use crate::settings::ServerRecord;

/// The server on which the recovery runs.
pub(super) struct Survivor<'a> {
    pub(super) server: &'a ServerRecord,
    pub(super) is_running: bool,
    pub(super) is_removed: bool,
    /// The term and the index at which its log ends.
    pub(super) last_entry: anyhow::Result<(u64, u64)>,
}

pub(super) enum RecoveryPlan {
    /// The server is the only voter, and merely has to start.
    StartAlone,
    /// A new cluster begins with the server's data.
    Refound(SurvivorLogs),
}

/// The name and the last log entry of each survivor, with the newest log first.
#[derive(Debug)]
pub(super) struct SurvivorLogs(Vec<(String, (u64, u64))>);

#[derive(Debug, thiserror::Error)]
pub(super) enum RecoveryRejection {
    #[error(
        "the cluster has a quorum, and needs no recovery: `engram cluster status` shows what to do"
    )]
    HasQuorum,
    #[error("{0} has been recovered or restored already: join it, or stop it first")]
    Superseded(String),
    #[error(
        "{alive} of {voters} servers are left, which is enough for a quorum: start this server if \
         it is stopped, and check the clocks and the connections between the peer ports"
    )]
    EnoughLeft { alive: usize, voters: usize },
    #[error("cannot read this server's log: use another server, or restore a backup")]
    OwnLogUnreadable(#[source] anyhow::Error),
    #[error("cannot compare the log of {0}, which is running: {1}")]
    LogUnknown(String, String),
    #[error("{0} has newer data: run `engram cluster recover` there. {1}")]
    NewerVoter(String, SurvivorLogs),
    #[error(
        "{0} has no vote, but has newer data: run `engram cluster recover` there, or stop it to \
         give that data up. {1}"
    )]
    NewerNonVoter(String, SurvivorLogs),
}

impl Survivor<'_> {
    pub(super) fn decide(self, survey: &Survey) -> Result<RecoveryPlan, RecoveryRejection> {
        if !self.is_running && survey.roster.voters == 1 && self.is_voter(survey) {
            return Ok(RecoveryPlan::StartAlone);
        }
        self.check_refounding(survey).map(RecoveryPlan::Refound)
    }

    /// Rejects a new cluster that is not needed, or that belongs on another server.
    pub(super) fn check_refounding(
        self,
        survey: &Survey,
    ) -> Result<SurvivorLogs, RecoveryRejection> {
        if survey.has_quorum() {
            return Err(RecoveryRejection::HasQuorum);
        }
        let is_later =
            |it: &&Contact| it.reply.as_ref().is_ok_and(|it| it.roster.supersedes(&survey.roster));
        if let Some(later) = survey.contacts.iter().find(is_later) {
            return Err(RecoveryRejection::Superseded(later.server.name.clone()));
        }
        let is_other = |it: &Contact| it.has_survived() && it.server.id != self.server.id;
        let alive =
            survey.voters().filter(|it| is_other(it)).count() + usize::from(self.is_voter(survey));
        let voters = survey.roster.voters;
        if alive >= majority(voters) {
            return Err(RecoveryRejection::EnoughLeft { alive, voters });
        }
        let own = self.last_entry.map_err(RecoveryRejection::OwnLogUnreadable)?;
        let mut copies = vec![(self.server, own, true)];
        for (entry, contact) in survey.servers().filter(|(_, it)| is_other(it)) {
            match &contact.reply {
                Ok(report) => copies.push((&entry.server, report.last_entry, entry.is_voter)),
                Err(cause) if entry.is_voter => {
                    let name = entry.server.name.clone();
                    return Err(RecoveryRejection::LogUnknown(name, cause.clone()));
                }
                // A joining server cannot report before it has opened its data.
                Err(_) => {}
            }
        }
        // The sort is stable, so the local server wins a tie, and after it a voter.
        copies.sort_by_key(|(_, last, is_preferred)| std::cmp::Reverse((*last, *is_preferred)));
        let logs = SurvivorLogs(copies.iter().map(|it| (it.0.name.clone(), it.1)).collect());
        match copies[0] {
            // A replaced server may have the name of its successor, so only the ID identifies it.
            (best, ..) if best.id == self.server.id => {
                assert!(copies.iter().all(|it| it.1 <= own), "a recovery keeps the newest log");
                Ok(logs)
            }
            (best, _, true) => Err(RecoveryRejection::NewerVoter(best.name.clone(), logs)),
            (best, _, false) => Err(RecoveryRejection::NewerNonVoter(best.name.clone(), logs)),
        }
    }

    fn is_voter(&self, survey: &Survey) -> bool {
        !self.is_removed && survey.voters().any(|it| it.server.id == self.server.id)
    }
}

impl std::fmt::Display for SurvivorLogs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("The survivors' logs end at:")?;
        for (name, (term, index)) in &self.0 {
            write!(f, "\n  {name}: term {term}, index {index}")?;
        }
        Ok(())
    }
}
