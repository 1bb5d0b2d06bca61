//! Verifies a migration by reading both clusters again, each at a fixed revision, and comparing
//! them.

use sha2::{Digest as _, Sha256};

use super::MigrationRun;
use super::feed::Feed;
use super::side::{MigrationSide, Prefix};
use crate::ToolError;
use crate::catalogue::Id;
use crate::ctl::global::Global;
use crate::ctl::key_pages::KeyPages;

/// The number of keys per page.
const PAGE_KEYS: i64 = 1000;
/// The maximum number of verification attempts. An attempt is repeated if a cluster was compacted
/// during it.
const ATTEMPTS_MAX: usize = 5;

/// The key count and checksum of a cluster's contents at one revision.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SideContents {
    keys: u64,
    sum: String,
}

impl MigrationRun {
    /// Verifies that the source and the target have the same contents. *Errors*: they differ.
    pub(super) async fn verify(&mut self, feed: &mut Feed) -> Result<(), ToolError> {
        let summary = self.verify_keys(feed).await?;
        self.bar.finish_and_clear();
        println!("{summary}");
        match self.exact {
            true => self.compare_hashes(self.applied).await?,
            false => eprintln!("revisions and history: not copied"),
        }
        self.leases.update().await?;
        if !self.range.is_everything() {
            eprintln!("leases, users and roles: not compared");
            return Ok(());
        }
        let (from, to) = (self.from.link(), self.to.link());
        eprintln!("lease IDs: {}", describe(from.leases().await, to.leases().await));
        eprintln!(
            "users and roles, without passwords: {}",
            describe(from.users().await, to.users().await)
        );
        Ok(())
    }

    /// Compares the keys, and describes the result. *Errors*: they differ.
    pub(super) async fn verify_keys(&mut self, feed: &mut Feed) -> Result<String, ToolError> {
        for _ in 0..ATTEMPTS_MAX {
            let (source, target) = (self.applied, self.to.header().await?.revision);
            let in_target = checksum_contents(&self.to, &self.range, target, self.exact).await;
            let in_source = checksum_contents(&self.from, &self.range, source, self.exact).await;
            match (in_source, in_target) {
                (Ok(in_source), Ok(in_target)) => {
                    return Self::compare_contents(&in_source, &in_target, source, target);
                }
                (Err(status), _) | (_, Err(status)) if status.code() == tonic::Code::OutOfRange => {
                }
                (Err(status), _) | (_, Err(status)) => return Err(status.into()),
            }
            self.catch_up(feed).await?;
        }
        let text = "the source compacts faster than it can be compared";
        Err(ToolError::new(Id::CopyDiffers, text))
    }

    fn compare_contents(
        in_source: &SideContents,
        in_target: &SideContents,
        source: i64,
        target: i64,
    ) -> Result<String, ToolError> {
        if in_source != in_target {
            let text = format!(
                "the clusters differ: the source has {} keys at revision {source}, the target {} at \
                 {target}. If no other client writes to the target, this is a bug",
                in_source.keys, in_target.keys
            );
            return Err(ToolError::new(Id::CopyDiffers, text));
        }
        Ok(format!(
            "equal: {} keys at revision {source} of the source and {target} of the target, \
             sha256 {}",
            in_target.keys, in_target.sum
        ))
    }

    /// Compares the HashKV of both clusters after an exact copy. The hashes match only at the same
    /// compaction revision, so the source's compaction is repeated in the target first.
    async fn compare_hashes(&self, revision: i64) -> Result<(), ToolError> {
        let in_source = match self.from.hash_kv(revision).await {
            Ok(in_source) => in_source,
            Err(status) if status.code() == tonic::Code::OutOfRange => {
                println!("HashKV is not compared: the source has compacted past {revision}");
                return Ok(());
            }
            Err(status) => return Err(status.into()),
        };
        let mut in_target = self.to.hash_kv(revision).await?;
        if in_target.compact_revision < in_source.compact_revision {
            self.to.compact(in_source.compact_revision).await?;
            in_target = self.to.hash_kv(revision).await?;
        }
        match in_source.hash == in_target.hash {
            true => {
                println!("HashKV equal: {} at revision {revision}", in_target.hash);
                Ok(())
            }
            false => Err(ToolError::new(
                Id::CopyDiffers,
                format!(
                    "HashKV at revision {revision} is {} in the source, compacted at {}, and {} in \
                     the target, compacted at {}",
                    in_source.hash,
                    in_source.compact_revision,
                    in_target.hash,
                    in_target.compact_revision
                ),
            )),
        }
    }
}

/// Checks that all endpoints of the source have the same keys, because the migration reads only
/// one of them. An endpoint that cannot be read gets a warning.
pub(super) async fn check_members_agree(source: &Global, range: &Prefix) -> Result<(), ToolError> {
    let mut members = Vec::new();
    let mut newest = 0;
    for endpoint in &source.endpoints {
        let connect = async {
            let one = Global { endpoints: vec![endpoint.clone()], ..source.clone() };
            let member = MigrationSide::new(one.channel().await?);
            newest = newest.max(member.header().await?.revision);
            Ok::<_, ToolError>(member)
        };
        match connect.await {
            Ok(member) => members.push((endpoint, member)),
            Err(error) => eprintln!("{endpoint} is not compared with the other members: {error}"),
        }
    }
    let mut compared = Vec::new();
    for (endpoint, member) in members {
        // The read is linearizable, so only a member that has lost writes is still behind.
        let read = async {
            let revision = member.header().await?.revision.min(newest);
            Ok::<_, ToolError>(checksum_contents(&member, range, revision, true).await?)
        };
        match read.await {
            Ok(contents) => compared.push((endpoint, contents)),
            Err(error) => eprintln!("{endpoint} is not compared with the other members: {error}"),
        }
    }
    let Some([(one, first), (other, second)]) = compared.windows(2).find(|it| it[0].1 != it[1].1)
    else {
        return Ok(());
    };
    let text = format!(
        "the members of the source differ at revision {newest}: {one} has {} keys, and {other} has \
         {}. List only sound members in --from",
        first.keys, second.keys
    );
    Err(ToolError::Usage(text))
}

/// Computes a checksum over all keys at a revision. It covers keys, values and leases, and for an
/// exact copy also revisions and versions.
pub(super) async fn checksum_contents(
    side: &MigrationSide,
    range: &Prefix,
    revision: i64,
    exact: bool,
) -> Result<SideContents, tonic::Status> {
    let mut pages = KeyPages::new(side.kv(), range.first(), range.end(), PAGE_KEYS);
    let (mut keys, mut sum) = (0, Sha256::new());
    while let Some(page) = pages.next(revision).await? {
        for kv in &page.kvs {
            keys += 1;
            for bytes in [&kv.key, &kv.value] {
                sum.update((bytes.len() as u64).to_be_bytes());
                sum.update(bytes);
            }
            sum.update(kv.lease.to_be_bytes());
            if exact {
                for number in [kv.create_revision, kv.mod_revision, kv.version] {
                    sum.update(number.to_be_bytes());
                }
            }
        }
    }
    let sum = sum.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(SideContents { keys, sum })
}

fn describe<T: PartialEq>(in_source: follow::Result<T>, in_target: follow::Result<T>) -> String {
    match (in_source, in_target) {
        (Ok(one), Ok(other)) => if one == other { "equal" } else { "DIFFERENT" }.to_owned(),
        (Err(error), _) | (_, Err(error)) => format!("not compared: {}", ToolError::from(error)),
    }
}
