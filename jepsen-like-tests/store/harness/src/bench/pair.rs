//! Equal clusters of etcd and Engram, which are measured alternately.
//!
//! Must not know: what is measured.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::load::{BenchLoad, LoadReport};
use super::{Bench, security};
use crate::process::{self, Member, Programs, ServerKind};

/// The flag that raises the storage quota, because etcd's default is too small for a million keys.
const QUOTA: &str = "--quota-backend-bytes=68719476736";

/// A pair of values, one for etcd and one for Engram.
#[derive(Debug, Clone, Default)]
pub(super) struct PerServer<T> {
    pub(super) etcd: T,
    pub(super) engram: T,
}

impl<T> PerServer<Vec<T>> {
    /// Extracts one measurement from each window.
    pub(super) fn map<F>(&self, figure: impl Fn(&T) -> F) -> PerServer<Vec<F>> {
        let all = |windows: &[T]| windows.iter().map(&figure).collect();
        PerServer { etcd: all(&self.etcd), engram: all(&self.engram) }
    }

    /// Appends the results of later windows.
    pub(super) fn extend(&mut self, later: Self) {
        self.etcd.extend(later.etcd);
        self.engram.extend(later.engram);
    }
}

/// A running etcd cluster and a running Engram cluster.
pub(super) struct ClusterPair<'a> {
    pub(super) programs: &'a Programs,
    clusters: PerServer<Vec<Member>>,
    folder: PathBuf,
}

impl Drop for ClusterPair<'_> {
    fn drop(&mut self) {
        self.clusters = PerServer::default();
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

/// Describes a cluster with its files in `folder`, without starting it.
pub(super) fn describe(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    size: usize,
) -> Result<Vec<Member>> {
    std::fs::create_dir_all(folder)?;
    process::cluster(programs, kind, folder, size, &[QUOTA])
}

impl<'a> ClusterPair<'a> {
    /// Starts both clusters with `size` members each, and with their files below `folder`.
    pub(super) async fn start(bench: &Bench<'a>, folder: &Path, size: usize) -> Result<Self> {
        Self::start_with_tls(bench, folder, size, false).await
    }

    /// Starts both clusters like [`ClusterPair::start`], with mutual TLS if `has_tls` is set.
    pub(super) async fn start_with_tls(
        bench: &Bench<'a>,
        folder: &Path,
        size: usize,
        has_tls: bool,
    ) -> Result<Self> {
        let programs = bench.programs;
        let start = async |programs: &Programs, kind, name| {
            let mut members = describe(programs, kind, &folder.join(name), size)?;
            bench.conditions.apply(&mut members).await?;
            if has_tls {
                security::require_certificates(&mut members, &folder.join(name))?;
            }
            for member in &mut members {
                member.start()?;
            }
            for member in &mut members {
                member.ready().await?;
            }
            anyhow::Ok(members)
        };
        let etcd = match bench.plan.baseline.clone() {
            Some(engram) => {
                start(&Programs { engram, ..programs.clone() }, ServerKind::Engram, "baseline")
                    .await?
            }
            None => start(programs, ServerKind::Etcd, "etcd").await?,
        };
        let engram = start(programs, ServerKind::Engram, "engram").await?;
        Ok(Self { programs, clusters: PerServer { etcd, engram }, folder: folder.to_owned() })
    }

    /// Returns the members of the Engram cluster.
    pub(super) fn engram(&self) -> &[Member] {
        &self.clusters.engram
    }

    /// Runs `measure` alternately on etcd and on Engram, `rounds` times each.
    pub(super) async fn alternate<T>(
        &mut self,
        rounds: usize,
        mut measure: impl AsyncFnMut(&mut [Member]) -> Result<T>,
    ) -> Result<PerServer<Vec<T>>> {
        let mut figures = PerServer { etcd: Vec::new(), engram: Vec::new() };
        for _ in 0..rounds.max(1) {
            figures.etcd.push(measure(&mut self.clusters.etcd).await?);
            figures.engram.push(measure(&mut self.clusters.engram).await?);
        }
        Ok(figures)
    }

    /// Runs the load alternately on both clusters.
    pub(super) async fn load(
        &mut self,
        rounds: usize,
        load: BenchLoad,
    ) -> Result<PerServer<Vec<LoadReport>>> {
        let programs = self.programs;
        self.alternate(rounds, async |members| load.run(programs, members)).await
    }

    /// Writes this many keys to both clusters.
    pub(super) async fn fill(&mut self, keys: u64) -> Result<()> {
        self.load(1, BenchLoad::fill(keys)).await.map(drop)
    }
}
