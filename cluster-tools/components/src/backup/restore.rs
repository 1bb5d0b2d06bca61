//! `engram backup restore`: restores a store to a point in an archive.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use archive::{Target, Timeline, format_time};
use clap::Args;
use cluster_tools::util::{PastRestore, RestoreIdentity};
use member::wiring::STATE_OPENERS;
use proto::archive::Position;
use system::help;

use super::point::{PointFlags, fetch, highest_revision, open_archive, raise_revision};

#[derive(Args)]
pub struct RestoreCommand {
    /// A folder, or s3://BUCKET/PREFIX
    archive: String,
    #[command(flatten)]
    point: PointFlags,
    /// Restore a further member to the point that the first restore has printed
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    #[arg(conflicts_with_all = ["at", "revision", "timeline", "keep_revision"])]
    same_as: Option<RestoredPoint>,
    /// Keep the old revision and its history; only for a copy that former clients never reach
    #[arg(long)]
    keep_revision: bool,
    /// Write a snapshot in etcd's format instead of a data directory
    #[arg(long, value_name = "FILE", conflicts_with = "RestoreIdentity")]
    output: Option<PathBuf>,
    #[command(flatten)]
    identity: RestoreIdentity,
}

/// The choices that all members of a restored cluster must share.
#[derive(Clone)]
struct RestoredPoint {
    timeline: String,
    target: Target,
    new_revision: Option<i64>,
}

fn parse_point(text: &str) -> Result<RestoredPoint> {
    let parse = || {
        let [timeline, index, old, new] = Vec::from_iter(text.trim().split('/'))[..] else {
            return None;
        };
        let (old, new) = (old.parse().ok()?, new.parse().ok()?);
        let (target, new_revision) =
            (Target::Exact(index.parse().ok()?, old), (new > old).then_some(new));
        (new >= old).then(|| RestoredPoint { timeline: timeline.to_owned(), target, new_revision })
    };
    parse().context("copy the value that the first restore has printed")
}

impl RestoreCommand {
    pub(super) fn run(self) -> Result<()> {
        let is_alone = self.identity.plan()?.initial_cluster.len() == 1;
        let destination = self.output.clone().unwrap_or_else(|| self.identity.data_dir());
        let is_taken = if self.output.is_some() {
            destination.exists()
        } else {
            destination.join("member").exists()
        };
        ensure!(!is_taken, "{} already holds data: choose another path", destination.display());
        let archive = open_archive(&self.archive, self.point.key_file.as_deref(), &destination)?;
        let all = archive.timelines()?;
        let (name, target, revision) = match self.same_as.clone() {
            Some(it) => (Some(it.timeline), it.target, it.new_revision),
            None => {
                let revision =
                    (!self.keep_revision).then(|| raise_revision(highest_revision(&all)));
                (self.point.timeline.clone(), self.point.target(), revision)
            }
        };
        let state =
            fetch(&archive, Timeline::choose_to_restore(&all, name.as_deref(), target)?, target)?;
        let (Position { index, revision: old, time_ms, .. }, timeline) =
            (state.position, &state.timeline);
        help::print_stdout(&format!(
            "found revision {old} of {} in the timeline {timeline}\n",
            format_time(time_ms)
        ));
        let restore = PastRestore { state: &state, revision };
        if let Some(path) = &self.output {
            return write_snapshot(&restore, path)
                .with_context(|| format!("cannot write {}", path.display()));
        }
        let point = format!("{timeline}/{index}/{old}/{}", revision.unwrap_or(old));
        restore.create_member(STATE_OPENERS, &self.identity, &point)?;
        if !is_alone && self.same_as.is_none() {
            help::print_stdout(&format!("restore each other member with --same-as {point}\n"));
        }
        Ok(())
    }
}

fn write_snapshot(restore: &PastRestore<'_>, path: &Path) -> Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    Ok(restore.write_snapshot(&file).inspect_err(|_| drop(fs::remove_file(path)))?)
}
