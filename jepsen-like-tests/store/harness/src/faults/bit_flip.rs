//! Flips bits in a member's data file, reads known values from the member, and then replaces the
//! member.
//!
//! Invariant checked: the damaged member exits, returns errors or returns the right values.
//!
//! Must not know: the format of a server's files.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use proto::etcdserverpb as pb;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::replace_member;
use crate::pause::{self, pause};
use crate::process::machine::list_files;
use crate::process::{self, Member, POLL};
use crate::rounds::client::random_text;
use crate::rounds::load::RoundLoad;
use crate::rounds::{RECOVERY_DEADLINE, wait_for_new_write};

/// The number of known values. They make up most of the data, so a flipped bit is likely to hit one
/// of them.
const VALUES: usize = 256;
const VALUE_BYTES: usize = 4096;
/// The minimum size of a file to damage. Smaller files hold no values.
const FILE_BYTES_MIN: u64 = 64 << 10;
const FLIPS: usize = 3;
/// The maximum number of random file offsets that are probed for non-zero data.
const PROBES_MAX: usize = 20_000;
/// A damaged member has this long to start serving, and again for each read.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Damages and replaces `members[at]`, and returns a description.
pub(super) async fn inject(
    members: &mut [&mut Member],
    at: usize,
    random: &mut ChaCha8Rng,
    load: &RoundLoad,
    findings: &mut Vec<String>,
) -> Result<String> {
    let healthy_url = members[(at + 1) % members.len()].client_url().to_owned();
    let member = &mut *members[at];
    let name = member.flag("--name")?.to_owned();
    let values = write_values(member.client_url(), random).await?;
    let state = match random.random_range(0..3) {
        0 => "running",
        1 => member.kill().map(|()| "killed")?,
        _ => member.terminate().await.map(|_| "stopped")?,
    };
    let file = flip_bits(&member.data_path()?, random)?;
    if member.pid().is_none() {
        member.start()?;
    }
    let reaction = match wait_until_serving(member).await? {
        Some(reaction) => reaction,
        None => read_values(member, &values, findings).await?,
    };
    wait_for_new_write(load).await?;
    replace_member(member, &healthy_url).await?;
    Ok(format!("flipped {FLIPS} bits in {file} of the {state} {name}, which {reaction}"))
}

fn key(number: usize) -> Bytes {
    format!("bit-flip/{number}").into()
}

/// Writes the known values, and makes the member at `url` move them from memory to its files.
async fn write_values(url: &str, random: &mut ChaCha8Rng) -> Result<Vec<Bytes>> {
    let channel = process::dial(url).await?;
    let mut kv = KvClient::new(channel.clone());
    let values: Vec<_> = (0..VALUES).map(|_| random_text(random, VALUE_BYTES)).collect();
    for (number, value) in values.iter().enumerate() {
        let put = pb::PutRequest { key: key(number), value: value.clone(), ..Default::default() };
        pause::until("a put", RECOVERY_DEADLINE, async || {
            kv.put(put.clone()).await.map_err(|status| status.to_string())
        })
        .await?;
    }
    MaintenanceClient::new(channel).defragment(pb::DefragmentRequest {}).await?;
    Ok(values)
}

/// Flips bits in one file, and returns its name. Zero bytes are skipped: most are unused space.
fn flip_bits(directory: &Path, random: &mut ChaCha8Rng) -> Result<String> {
    let mut files = list_files(directory);
    // RocksDB never reads its diagnostic logs, `LOG` and `LOG.old.*`.
    let is_diagnostic = |path: &Path| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"LOG"))
    };
    files.retain(|(path, length)| *length >= FILE_BYTES_MIN && !is_diagnostic(path));
    files.shuffle(random);
    for (path, length) in files {
        // A running member may have removed the file.
        let Ok(file) = File::options().read(true).write(true).open(&path) else { continue };
        let read_data = |offset| {
            let mut byte = [0];
            (file.read_exact_at(&mut byte, offset).is_ok() && byte != [0]).then_some((offset, byte))
        };
        let offsets = (0..PROBES_MAX).map(|_| random.random_range(0..length));
        let places: Vec<_> = offsets.filter_map(read_data).take(FLIPS).collect();
        if places.len() == FLIPS {
            for (offset, [byte]) in places {
                file.write_all_at(&[byte ^ (1 << random.random_range(0..8))], offset)?;
            }
            return Ok(path.strip_prefix(directory)?.display().to_string());
        }
    }
    bail!("{} has no file with data", directory.display())
}

/// Returns `None` once the member serves, or a description of how it failed.
async fn wait_until_serving(member: &mut Member) -> Result<Option<String>> {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    while !process::serves_reads(member.client_url()).await {
        if let Some(status) = member.status()? {
            return Ok(Some(format!("exited ({status})")));
        } else if Instant::now() > deadline {
            return Ok(Some("did not serve".to_owned()));
        }
        pause(POLL).await;
    }
    Ok(None)
}

/// Compares the member's values with the known ones, and returns a description of the responses.
async fn read_values(
    member: &Member,
    values: &[Bytes],
    findings: &mut Vec<String>,
) -> Result<String> {
    let endpoint = tonic::transport::Endpoint::from_shared(member.client_url().to_owned())?;
    let mut kv = KvClient::new(endpoint.connect_lazy());
    let deadline = Instant::now() + RECOVERY_DEADLINE;
    let (mut right, mut errors) = (0, 0);
    for (number, value) in values.iter().enumerate().take_while(|_| Instant::now() < deadline) {
        let range = kv.range(pb::RangeRequest { key: key(number), ..Default::default() });
        match tokio::time::timeout(RESPONSE_TIMEOUT, range).await {
            Ok(Ok(found)) if found.get_ref().kvs.iter().map(|kv| &kv.value).eq([value]) => {
                right += 1;
            }
            Ok(Ok(_)) => findings.push(format!(
                "After bits were flipped in its files, {} returned a wrong value for {:?}.",
                member.flag("--name")?,
                key(number)
            )),
            Ok(Err(_)) => errors += 1,
            Err(_) => return Ok(format!("returned {right} values and then stopped responding")),
        }
    }
    Ok(format!("returned {right} of {VALUES} values and {errors} errors"))
}
