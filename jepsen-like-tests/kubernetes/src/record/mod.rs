//! Records kube-apiserver's responses to the cases in text files, and replays the cases on Engram.

mod base;
mod cases;
mod changes;
mod fixtures;
mod responses;
mod server;
mod store;
mod user;
mod watches;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rig::finish;

use self::cases::split_word;
use self::fixtures::CaseFixtures;
use self::server::CaseServer;
use crate::process::Programs;

/// The folders with the files of cases.
pub const FOLDERS: [&str; 2] =
    ["objects/apiserver/src/tests/golden", "jepsen-like-tests/kubernetes/cases"];

/// Selects the server that receives the cases, and whether its responses are recorded or compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordingMode {
    /// Writes kube-apiserver's responses into the files.
    Record,
    /// Compares kube-apiserver's responses with the files.
    Check,
    /// Compares Engram's responses with the files.
    Replay,
}

/// Sends the cases of the given files, and of the files in the given folders.
///
/// *Errors*: a file is malformed, or a comparison failed.
pub async fn run(programs: &Programs, paths: &[PathBuf], mode: RecordingMode) -> Result<()> {
    let mut shared_server = None;
    let (mut passed, mut failed, mut known) = (0, 0, 0);
    for file in paths.iter().map(|path| list_files(path)).collect::<Result<Vec<_>>>()?.concat() {
        let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let mut fixtures = CaseFixtures::new().await?;
        let mut own_server = None;
        let has_flags = text.lines().any(|line| split_word(line).0 == "flags");
        let server = match if has_flags { &mut own_server } else { &mut shared_server } {
            Some(server) => server,
            empty => empty.insert(CaseServer::start(programs, &mut fixtures, &text, mode).await?),
        };
        let recorded = cases::send_cases(server, fixtures, &text, mode)
            .await
            .with_context(|| format!("{}\n{}", file.display(), server.side.logs()))?;
        if mode == RecordingMode::Record {
            std::fs::write(&file, &recorded.text)?;
        }
        for case in recorded.cases {
            match (case.differences.is_empty(), case.is_known_difference) {
                (true, false) => passed += 1,
                (false, true) => known += 1,
                (is_equal, _) => {
                    failed += 1;
                    let note = if is_equal { " no longer differs" } else { "" };
                    println!("{}: {}{note}", file.display(), case.name);
                    case.differences.iter().for_each(|line| println!("  {line}"));
                }
            }
        }
    }
    match mode {
        RecordingMode::Record => {
            println!("{} responses recorded, {failed} of them changed", passed + failed);
            Ok(())
        }
        RecordingMode::Check => {
            finish("recorded responses", passed, failed, "engram-kubernetes record")
        }
        RecordingMode::Replay => {
            println!("{known} cases differ for the reasons that their files give");
            finish("recorded cases", passed, failed, "engram-kubernetes replay")
        }
    }
}

/// Returns the path itself if it is a file, and otherwise the folder's files of cases in order.
fn list_files(path: &Path) -> Result<Vec<PathBuf>> {
    if path.is_file() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path).with_context(|| path.display().to_string())?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "txt"));
    files.sort();
    Ok(files)
}
