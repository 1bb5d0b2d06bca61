//! The role and the state of one server, as `engram cluster status` shows them.

use serde::Serialize;

use super::survey::Contact;
use crate::clock::format_time;
use crate::roster::RosterEntry;

/// How many entries a ready server may lag. *Source*: etcd's `maxGapBetweenApplyAndCommitIndex`.
const LAG_ENTRIES_MAX: u64 = 5000;

#[derive(Serialize)]
pub(super) struct ServerStatus {
    pub(super) name: String,
    pub(super) url: String,
    pub(super) role: &'static str,
    pub(super) state: &'static str,
    pub(super) version: Option<String>,
    pub(super) certificates_expire: Option<String>,
    pub(super) last_term: Option<u64>,
    pub(super) last_index: Option<u64>,
}

impl ServerStatus {
    pub(super) fn new(entry: &RosterEntry, contact: &Contact, applied_max: u64) -> Self {
        let report = contact.report();
        Self {
            name: entry.server.name.clone(),
            url: entry.server.api_url(),
            role: match (entry.member_id, entry.is_voter) {
                (None, _) => "leaving",
                (_, false) => "joining",
                _ if report.is_some_and(|it| it.is_leader) => "leader",
                _ => "follower",
            },
            state: match report {
                None if contact.is_running => "unknown",
                None => "down",
                Some(it) if !it.has_leader => "no-leader",
                Some(it) if !it.faults.is_empty() => "faulty",
                Some(it) if !it.is_ready => "starting",
                Some(it) if applied_max.saturating_sub(it.applied_index) > LAG_ENTRIES_MAX => {
                    "behind"
                }
                Some(_) => "ready",
            },
            version: report.map(|it| it.version.clone()),
            certificates_expire: report.and_then(|it| it.certificate_expiry_s).map(format_time),
            last_term: report.map(|it| it.last_entry.0),
            last_index: report.map(|it| it.last_entry.1),
        }
    }

    pub(super) fn is_voter(&self) -> bool {
        matches!(self.role, "leader" | "follower")
    }

    pub(super) fn is_ready(&self) -> bool {
        self.state == "ready"
    }
}
