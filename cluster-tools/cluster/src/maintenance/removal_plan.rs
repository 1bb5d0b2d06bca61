//! Decides whether a server can be removed.
//!
//! Invariant: the ready servers that remain are a quorum of the remaining voters.
//!
//! Must not know: the network, files and clocks.

use super::survey::Survey;
use crate::roster::{join_names, majority};
use crate::settings::ServerRecord;

pub(super) struct RemovalPlan<'a> {
    /// `None` if no server has the name, as after a removal.
    pub(super) server: Option<&'a ServerRecord>,
    /// The ready server through which the removal is made.
    pub(super) via: &'a ServerRecord,
    /// Whether the leadership must first move to `via`.
    pub(super) leads: bool,
    /// The number of voters after the removal.
    pub(super) voters: usize,
    pub(super) failures_tolerated: usize,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RemovalRejection {
    #[error("the cluster has no quorum: start its servers, or see `engram cluster recover`")]
    NoQuorum,
    #[error("{0} is the only server, and cannot be removed")]
    OnlyServer(String),
    #[error(
        "without {name}, {ready} of {voters} servers would be ready, which is no quorum: first \
         start or remove {unready}"
    )]
    LosesQuorum { name: String, ready: usize, voters: usize, unready: String },
}

impl<'a> RemovalPlan<'a> {
    pub(super) fn decide(survey: &'a Survey, name: &str) -> Result<Self, RemovalRejection> {
        if !survey.has_quorum() {
            return Err(RemovalRejection::NoQuorum);
        }
        let found = survey.servers().find(|(entry, _)| entry.server.name == name);
        let votes = found.is_some_and(|(entry, _)| entry.is_voter);
        let voters = survey.roster.voters.saturating_sub(usize::from(votes));
        if voters == 0 {
            return Err(RemovalRejection::OnlyServer(name.to_owned()));
        }
        let mut remaining = survey.serving();
        remaining.retain(|server| server.name != name);
        let ready = remaining.len();
        let Some(failures_tolerated) = ready.checked_sub(majority(voters)) else {
            let unready = survey.voters().filter(|it| !it.is_serving() && it.server.name != name);
            let unready = join_names(unready.map(|it| &it.server));
            return Err(RemovalRejection::LosesQuorum {
                name: name.into(),
                ready,
                voters,
                unready,
            });
        };
        assert!(2 * ready > voters, "a removal keeps the quorum");
        Ok(Self {
            server: found.map(|(entry, _)| &entry.server),
            via: remaining[0],
            leads: found.and_then(|(_, contact)| contact.report()).is_some_and(|it| it.is_leader),
            voters,
            failures_tolerated,
        })
    }
}
