//! The `alarm`, `defrag`, `move-leader`, `downgrade` and `snapshot save` commands.
//!
//! Invariant: a snapshot file is either complete or absent. The download goes to a temporary file
//! next to it, which is removed on failure.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, Subcommand};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use go_text::duration;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::downgrade_request::DowngradeAction;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::io::AsyncWriteExt as _;

use super::endpoint::{alarm_name, fetch_status};
use super::global::Global;
use super::member::names::{self, MemberNames};
use super::show::units::bytes;
use super::show::{self, Format, MapBuilder, Output, notice};
use crate::ToolError;

/// The subcommands of `alarm`.
#[derive(Debug, Subcommand)]
pub(crate) enum Alarm {
    /// List the active alarms.
    List,
    /// Clear all alarms.
    Disarm,
}

/// Options of `defrag`.
#[derive(Debug, Args)]
pub(crate) struct Defrag {
    /// Defragment all members of the cluster, one at a time.
    #[arg(long)]
    cluster: bool,
}

/// Options of `move-leader`.
#[derive(Debug, Args)]
pub(crate) struct MoveLeader {
    /// The name of the new leader, or its member ID in hexadecimal.
    target: String,
}

/// The subcommands of `downgrade`.
#[derive(Debug, Subcommand)]
pub(crate) enum Downgrade {
    /// Check whether the cluster can be downgraded to this version.
    Validate(DowngradeTarget),
    /// Start a downgrade to this version.
    Enable(DowngradeTarget),
    /// Cancel a downgrade.
    Cancel,
}

/// The target version of a downgrade.
#[derive(Debug, Args)]
pub(crate) struct DowngradeTarget {
    /// The target version, which must be one minor version lower, such as 3.6.
    version: String,
}

/// The subcommands of `snapshot`.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotVerb {
    /// Save a member's database to a file that etcdutl and `engram util` can read.
    Save {
        /// The file to write.
        file: PathBuf,
    },
}

pub(crate) async fn alarm(global: &Global, verb: Alarm) -> Result<(), ToolError> {
    use pb::alarm_request::AlarmAction;
    let mut client = MaintenanceClient::new(global.channel().await?);
    let listed = client.alarm(pb::AlarmRequest::default()).await?.into_inner();
    let names = MemberNames::for_table(global).await;
    let show = |alarms, empty_message| show_alarms(&global.output, alarms, &names, empty_message);
    let Alarm::Disarm = verb else { return show(&listed, "no alarms") };
    // Compat: like etcd's client, disarm each alarm separately and return a response without a
    // header.
    let mut cleared = pb::AlarmResponse::default();
    for alarm in listed.alarms {
        let request = pb::AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let response = client.alarm(request).await?.into_inner();
        cleared.alarms.extend(response.alarms);
    }
    show(&cleared, "no alarms to disarm")
}

fn show_alarms(
    output: &Output,
    response: &pb::AlarmResponse,
    names: &MemberNames,
    empty_message: &str,
) -> Result<(), ToolError> {
    output.show(
        response,
        || {
            let lines = response.alarms.iter().map(|alarm| {
                format!("memberID:{} alarm:{}\n", alarm.member_id, alarm_name(alarm.alarm))
            });
            lines.collect::<String>().into()
        },
        || {
            let mut table = names.table(&["MEMBER", "ALARM"]);
            for alarm in &response.alarms {
                let (id, kind) = (alarm.member_id, alarm_name(alarm.alarm));
                table.row(vec![format!("{id:x}"), kind.into(), names.cell(id)]);
            }
            table.text(empty_message)
        },
    )
}

pub(crate) async fn defrag(global: &Global, defrag: Defrag) -> Result<(), ToolError> {
    // Rewriting a large database takes longer than the usual request timeout.
    let mut without_timeout = global.clone();
    without_timeout.dialing.request_timeout = None;
    let mut failed = 0;
    for endpoint in global.targets(defrag.cluster).await? {
        let began = Instant::now();
        let outcome = async {
            let mut client = MaintenanceClient::new(without_timeout.channel_to(&endpoint).await?);
            client.defragment(pb::DefragmentRequest {}).await?;
            Ok::<_, ToolError>(())
        }
        .await;
        let took = duration::print_unsigned(began.elapsed());
        match outcome {
            Ok(()) => global.output.show_line(
                || MapBuilder::new().with("endpoint", &endpoint).with("took", took.as_str()).into(),
                || format!("Finished defragmenting etcd member[{endpoint}]. took {took}"),
            )?,
            Err(error) => {
                failed += 1;
                notice(format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})"
                ));
            }
        }
    }
    if failed == 0 {
        return Ok(());
    }
    Err(ToolError::Unhealthy(format!("{failed} member(s) could not be defragmented")))
}

pub(crate) async fn move_leader(global: &Global, options: MoveLeader) -> Result<(), ToolError> {
    let status = |endpoint| async move { (endpoint, fetch_status(global, endpoint).await) };
    let endpoints = global.endpoints.iter().map(String::as_str);
    let mut statuses: FuturesUnordered<_> = endpoints.map(status).collect();
    while let Some((endpoint, status)) = statuses.next().await {
        let Ok(status) = status else { continue };
        let member = status.header.map_or(0, |header| header.member_id);
        if member != status.leader {
            continue;
        }
        let wire = global.channel_to(endpoint).await?;
        let target_id = names::resolve(&wire, &options.target).await?;
        let request = pb::MoveLeaderRequest { target_id };
        let response = MaintenanceClient::new(wire).move_leader(request).await?.into_inner();
        return global.output.show_line(&response, || {
            format!("Leadership transferred from {member:x} to {target_id:x}")
        });
    }
    let text = format!("no leader endpoint given at [{}]", global.endpoints.join(" "));
    Err(ToolError::Usage(text))
}

pub(crate) async fn downgrade(global: &Global, verb: Downgrade) -> Result<(), ToolError> {
    let (action, version, action_name) = match verb {
        Downgrade::Validate(target) => (DowngradeAction::Validate, target.version, "validate"),
        Downgrade::Enable(target) => (DowngradeAction::Enable, target.version, "enable"),
        Downgrade::Cancel => (DowngradeAction::Cancel, String::new(), "cancel"),
    };
    let mut client = MaintenanceClient::new(global.channel().await?);
    let request = pb::DowngradeRequest { action: action as i32, version };
    let response = client.downgrade(request).await?.into_inner();
    global.output.show_line(&response, || {
        format!("Downgrade {action_name} success, cluster version {}", response.version)
    })
}

pub(crate) async fn snapshot(global: &Global, verb: SnapshotVerb) -> Result<(), ToolError> {
    let SnapshotVerb::Save { file } = verb;
    if global.endpoints.len() > 1 {
        let text = "a snapshot is taken from one member: specify one endpoint";
        return Err(ToolError::Usage(text.to_owned()));
    }
    let temp_path = PathBuf::from(format!("{}.part", file.display()));
    let (size, version) = save(global, &file, &temp_path, |_| Ok(())).await?;
    let path = file.display().to_string();
    match global.output.format {
        Format::Table => show::line(format!("Snapshot saved at {path}, {}", bytes(size))),
        Format::Simple | Format::Protobuf => {
            show::line(format!("Snapshot saved at {path}"))?;
            if version.is_empty() {
                Ok(())
            } else {
                show::line(format!("Server version {version}"))
            }
        }
        _ => global.output.show_machine_readable(|| {
            let saved = MapBuilder::new().with("file", path).with("size_bytes", size);
            saved.with("version", version).into()
        }),
    }
}

/// Downloads a snapshot to `temp_path`, and renames it to `path` if it passes `check`. Returns its
/// size and the server's storage version.
pub(super) async fn save(
    global: &Global,
    path: &Path,
    temp_path: &Path,
    check: fn(&File) -> Result<(), ToolError>,
) -> Result<(u64, String), ToolError> {
    let file = durable::create_part(temp_path).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
    })?;
    let saved = download(global, &file).await.and_then(|saved| {
        check(&file)?;
        durable::rename(temp_path, path)?;
        Ok(saved)
    });
    // An error from removing a partial snapshot must not hide the original error.
    saved.inspect_err(|_| drop(std::fs::remove_file(temp_path)))
}

/// Streams the database into a file and syncs the file.
async fn download(global: &Global, file: &File) -> Result<(u64, String), ToolError> {
    let mut client =
        MaintenanceClient::new(global.channel().await?).max_decoding_message_size(usize::MAX);
    let mut stream = client.snapshot(pb::SnapshotRequest {}).await?.into_inner();
    let mut out = tokio::fs::File::from_std(file.try_clone()?);
    let (mut size, mut version) = (0u64, String::new());
    while let Some(part) = stream.message().await? {
        if !part.version.is_empty() {
            version = part.version;
        }
        size += part.blob.len() as u64;
        out.write_all(&part.blob).await?;
    }
    out.flush().await?;
    out.sync_all().await?;
    // Compat: a snapshot is a database whose size is a multiple of 512 bytes, followed by a
    // SHA-256.
    if size % 512 != 32 {
        let text = format!("the snapshot has no trailing checksum ({size} bytes): it is truncated");
        return Err(ToolError::Damaged(text));
    }
    Ok((size, version))
}
