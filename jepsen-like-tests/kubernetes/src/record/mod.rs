//! Records kube-apiserver's responses to the cases in text files, and replays the cases on Engram.

mod base;
mod cases;
mod changes;
mod responses;
mod user;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rig::finish;

use self::cases::split_word;
use crate::process::Programs;
use crate::sides::{Api, Side, Store};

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
    let shared_folder = tempfile::tempdir()?;
    let mut shared_side = None;
    let (mut passed, mut failed, mut known) = (0, 0, 0);
    for file in paths.iter().map(|path| list_files(path)).collect::<Result<Vec<_>>>()?.concat() {
        let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
        let own_folder = tempfile::tempdir()?;
        let mut own_side = None;
        let (side, folder) = if text.lines().any(|line| split_word(line).0 == "flags") {
            (&mut own_side, &own_folder)
        } else {
            (&mut shared_side, &shared_folder)
        };
        let side = match side {
            Some(side) => side,
            None => side.insert(start_server(programs, folder.path(), &text, mode).await?),
        };
        let recorded = cases::send_cases(side, &text, mode)
            .await
            .with_context(|| format!("{}\n{}", file.display(), side.logs()))?;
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

/// Starts a server with the `flags` and `file` lines of a file of cases.
async fn start_server(
    programs: &Programs,
    folder: &Path,
    text: &str,
    mode: RecordingMode,
) -> Result<Side> {
    let working_directory = folder.join("server");
    std::fs::create_dir_all(&working_directory)?;
    let mut flags = Vec::new();
    for line in text.lines() {
        match split_word(line) {
            ("flags", rest) => flags.extend(rest.split_whitespace()),
            ("file", rest) => {
                let (name, content) = split_word(rest);
                let path = working_directory.join(name);
                std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
                let content = content.replace("${folder}", &working_directory.to_string_lossy());
                writeln!(File::options().create(true).append(true).open(path)?, "{content}")?;
            }
            _ => {}
        }
    }
    let (api, store) = match mode {
        RecordingMode::Replay => (Api::Engram, Store::Engram),
        RecordingMode::Record | RecordingMode::Check => (Api::Upstream, Store::Etcd),
    };
    Side::start(programs, folder, "server", api, store, &flags).await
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
