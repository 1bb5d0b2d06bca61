//! `repair`: shows the latest automatic repair, and allows repairs again after a failure.

use clap::Subcommand;
use proto::admin::repair::State;
use proto::admin::{OverviewRequest, OverviewResponse, Repair, RepairResetRequest};

use super::admin::{connect, unpack};
use super::global::Global;
use super::show::text::printable;
use super::show::{Doc, MapBuilder};
use crate::ToolError;

#[derive(Debug, Subcommand)]
pub(crate) enum RepairVerb {
    /// Show the latest repair, and the running members whose data is damaged.
    Status,
    /// Clear the alarm of a failed repair, so that the leader grants repairs again.
    Reset,
}

pub(crate) async fn run(global: &Global, verb: RepairVerb) -> Result<(), ToolError> {
    let mut client = connect(global).await?;
    if matches!(verb, RepairVerb::Status) {
        return show_status(global, &unpack(client.overview(OverviewRequest {}).await)?);
    }
    let was_failed = unpack(client.repair_reset(RepairResetRequest {}).await)?.was_failed;
    let text = if was_failed { "repairs are allowed again" } else { "no repair has failed" };
    global
        .output
        .show_line(|| MapBuilder::new().with("was_failed", was_failed).into(), || text.to_owned())
}

fn show_status(global: &Global, overview: &OverviewResponse) -> Result<(), ToolError> {
    let damaged = Vec::from_iter(overview.members.iter().filter_map(|it| {
        let damage = Some(&it.health.as_ref()?.damage).filter(|damage| !damage.is_empty())?;
        Some(format!("{} needs a repair: {damage}", it.member.as_ref()?.name))
    }));
    let latest = overview.repair.as_ref();
    global.output.show_line(
        || {
            MapBuilder::new()
                .with("repair", latest.map(document))
                .with("damaged", &damaged[..])
                .into()
        },
        || {
            let lines =
                latest.map_or_else(|| vec!["no member has been repaired".to_owned()], describe);
            Vec::from_iter(lines.iter().chain(&damaged).map(|it| printable(it.as_bytes())))
                .join("\n")
        },
    )
}

fn document(repair: &Repair) -> Doc {
    let ids = MapBuilder::new().with("old_id", repair.old_id).with("new_id", repair.new_id);
    ids.with("state", repair.state().as_str_name())
        .with("peer_urls", &repair.peer_urls[..])
        .with("uses_spare", repair.uses_spare)
        .with("reason", &repair.reason)
        .into()
}

fn describe(repair: &Repair) -> Vec<String> {
    let Repair { old_id, new_id, reason, .. } = repair;
    let (state, urls) = (repair.state().as_str_name().to_lowercase(), repair.peer_urls.join(","));
    let mut lines = vec![
        format!("state: {state}"),
        format!("old member: {old_id:x}"),
        format!("{}: {new_id:x} at {urls}", if repair.uses_spare { "spare" } else { "new member" }),
        format!("reason: {reason}"),
    ];
    if repair.state() == State::Failed {
        lines.push(
            "next: check that member's disk and log, then run `engram ctl repair reset`".to_owned(),
        );
    }
    lines
}
