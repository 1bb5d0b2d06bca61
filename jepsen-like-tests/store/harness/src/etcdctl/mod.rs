//! Runs the same etcdctl command lines against etcd and against Engram, and compares the output.
//!
//! Must not know: how either server works.

mod text;

use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result};
use proto::etcdserverpb::MemberListRequest;
use rig::transcript::script::{self, Section};
use rig::transcript::{Comparable, Transcript, TranscriptOutcome, TranscriptSide};
use services::etcdserverpb::cluster_client::ClusterClient;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use crate::process::{Member, dial, list_leases};

/// Parses the etcdctl script that is embedded in this crate.
///
/// *Errors*: a line comes before the first section, or is not a section, a file or a command.
pub fn script() -> Result<Vec<Section>> {
    script::parse(include_str!("transcript.txt"))
}

/// Runs the sections whose name contains `only` against two fresh members that are ready.
///
/// *Errors*: etcdctl cannot be run, or a member cannot be reached.
pub async fn run(
    etcdctl: &Path,
    folder: &Path,
    [etcd, engram]: [&Member; 2],
    only: Option<&str>,
) -> Result<TranscriptOutcome> {
    let sides = [
        transcript_side(etcd, folder.join("etcd")).await?,
        transcript_side(engram, folder.join("engram")).await?,
    ];
    let mut transcript = Transcript {
        program: etcdctl.to_owned(),
        name: "etcdctl",
        timeout: Duration::from_secs(20),
        watches_print_first: false,
        sides,
        outcome: TranscriptOutcome::default(),
    };
    for section in script()?.iter().filter(|it| only.is_none_or(|only| it.name.contains(only))) {
        transcript.run(section).await?;
    }
    Ok(transcript.outcome)
}

/// Builds one side of the comparison: the etcdctl environment for a member, and a normalizer that
/// masks the member's IDs and URLs.
async fn transcript_side(member: &Member, folder: std::path::PathBuf) -> Result<TranscriptSide> {
    member.wait_for_storage_version().await?;
    let mut client = ClusterClient::new(dial(member.client_url()).await?);
    let list = client.member_list(MemberListRequest::default()).await?.into_inner();
    let header = list.header.context("a member list without a header")?;
    let own = list.members.into_iter().next().context("a member list without a member")?;
    let own = text::MemberSpecifics {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        client_url: member.client_url().to_owned(),
        peer_url: own.peer_urls.into_iter().next().context("a member without a peer URL")?,
        leases: Vec::new(),
    };
    let environment = vec![
        ("HOME".to_owned(), folder.display().to_string()),
        ("ETCDCTL_ENDPOINTS".to_owned(), member.client_url().replace("http://", "")),
    ];
    let own = Mutex::new(own);
    let comparable: Comparable = Box::new(move |line, output| {
        let mut own = own.lock().expect("no comparison has panicked");
        // A candidate's key ends in the ID of its lease, which outlives the killed command. If the
        // request fails, the ID is not masked, and the line is reported.
        if line.words.first().is_some_and(|command| command == "elect") {
            let leases =
                block_in_place(|| Handle::current().block_on(list_leases(&own.client_url)));
            own.leases.extend(leases.unwrap_or_default());
        }
        own.normalize(line, output)
    });
    Ok(TranscriptSide::new(folder, environment, comparable))
}

#[cfg(test)]
mod tests {
    #[test]
    fn etcdctl_script_parses_and_has_at_least_250_lines() {
        let sections = super::script().expect("the file is part of this crate");
        let lines: usize = sections.iter().map(|section| section.lines().count()).sum();
        assert!(lines >= 250, "{lines}");
    }
}
