//! The file format of a planted bug. Each file is named after its bug.
//!
//! ```text
//! What the bug is, in a sentence.
//! etcd: the bug of etcd that it repeats, where it repeats one
//!
//! --- raft/src/consensus/read_index.rs
//!             whole lines of that file, which occur there once
//! +++
//!             what stands there instead; PLANTED is true while the bug is switched on
//! ```
//!
//! A file may contain several replacements. Invariant: with all bugs planted and none switched on,
//! the product behaves as it does without them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// The directory that holds the bug files.
const FOLDER: &str = "jepsen-like-tests/sim/planted";
/// The directory of the faults that a release had, and that the simulation need not find yet.
#[cfg(test)]
pub(crate) const KNOWN_FOLDER: &str = "jepsen-like-tests/sim/planted/known";
/// The placeholder in replacement text for the expression that is true while the bug is enabled.
const MARKER: &str = "PLANTED";

/// A planted bug, parsed from its file.
pub(crate) struct PlantedBug {
    /// The name of the bug, taken from its file name.
    pub(crate) name: String,
    /// The etcd bug that this bug reproduces, if any.
    pub(crate) of_etcd: Option<String>,
    places: Vec<PlantedPlace>,
}

/// One place in the source, with its original and replacement lines.
struct PlantedPlace {
    file: String,
    lines: String,
    planted: String,
}

impl PlantedBug {
    /// Loads all bugs that the simulation must find, sorted by name.
    pub(crate) fn all(root: &Path) -> Result<Vec<Self>> {
        Self::in_folder(root, FOLDER)
    }

    /// Loads the bugs of one directory, sorted by name.
    pub(crate) fn in_folder(root: &Path, folder: &'static str) -> Result<Vec<Self>> {
        let mut bugs = Vec::new();
        for file in std::fs::read_dir(root.join(folder)).context(folder)? {
            let path = file.context(folder)?.path();
            if path.extension().is_none_or(|extension| extension != "txt") {
                continue;
            }
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            let text = std::fs::read_to_string(&path).with_context(|| name.clone())?;
            bugs.push(Self::read(&name, &text).with_context(|| path.display().to_string())?);
        }
        bugs.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(bugs)
    }

    fn read(name: &str, text: &str) -> Result<Self> {
        let mut parts = text.split("\n--- ");
        let head = parts.next().unwrap_or_default();
        let (of_etcd, what): (Vec<&str>, Vec<&str>) =
            head.lines().partition(|line| line.starts_with("etcd: "));
        ensure!(what.iter().any(|line| line.ends_with('.')), "the bug has no description");
        let places = parts.map(parse_place).collect::<Result<Vec<_>>>()?;
        ensure!(!places.is_empty(), "it names no file");
        let is_switched = places.iter().all(|place| place.planted.contains(MARKER));
        ensure!(is_switched, "a text has no {MARKER}: it would be there all the time");
        let of_etcd = of_etcd.first().and_then(|line| line.strip_prefix("etcd: "));
        Ok(Self { name: name.to_owned(), of_etcd: of_etcd.map(str::to_owned), places })
    }

    /// Returns the files that the bug changes.
    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        self.places.iter().map(|place| place.file.as_str())
    }
}

fn parse_place(part: &str) -> Result<PlantedPlace> {
    let (file, texts) = part.split_once('\n').context("a file without a text")?;
    let (lines, planted) = texts.split_once("\n+++\n").context("a text without +++ after it")?;
    let whole = |text: &str| format!("{}\n", text.trim_end_matches('\n'));
    Ok(PlantedPlace { file: file.to_owned(), lines: whole(lines), planted: whole(planted) })
}

impl PlantedPlace {
    /// Puts the planted lines into the file's text.
    fn plant(&self, text: &str, switch: &str) -> Result<String> {
        let begins_a_line = |at: &usize| *at == 0 || text.as_bytes()[at - 1] == b'\n';
        let found = text.match_indices(&self.lines).map(|(at, _)| at).filter(begins_a_line);
        let found: Vec<usize> = found.collect();
        let [at] = found[..] else {
            anyhow::bail!("{} holds these lines {} times:\n{}", self.file, found.len(), self.lines);
        };
        let planted = self.planted.replace(MARKER, switch);
        Ok([&text[..at], &planted, &text[at + self.lines.len()..]].concat())
    }
}

/// Plants the bugs, and returns the new text of each changed file, keyed by its relative path.
pub(crate) fn planted_files(root: &Path, bugs: &[PlantedBug]) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for bug in bugs {
        for place in &bug.places {
            let text = text_of(root, &mut files, &place.file)?;
            let switch = format!("crate::planted::is_on(\"{}\")", bug.name);
            *text = place.plant(text, &switch).with_context(|| bug.name.clone())?;
        }
    }
    let crate_roots: Vec<String> = files.keys().filter_map(|file| crate_root_of(file)).collect();
    for crate_root in crate_roots {
        let text = text_of(root, &mut files, &crate_root)?;
        if !text.ends_with(SWITCH) {
            text.push_str(SWITCH);
        }
    }
    Ok(files)
}

/// Returns the root module of the crate that a file belongs to.
fn crate_root_of(file: &str) -> Option<String> {
    let (folder, _) = file.split_once("/src/")?;
    let root = if folder == "engram" { "main.rs" } else { "lib.rs" };
    Some(format!("{folder}/src/{root}"))
}

fn text_of<'f>(
    root: &Path,
    files: &'f mut BTreeMap<String, String>,
    file: &str,
) -> Result<&'f mut String> {
    if !files.contains_key(file) {
        let text = std::fs::read_to_string(root.join(file)).with_context(|| file.to_owned())?;
        files.insert(file.to_owned(), text);
    }
    files.get_mut(file).context("it was put there")
}

/// The environment variable that names the bug to enable.
pub(crate) const VARIABLE: &str = "ENGRAM_PLANTED";

/// The module that is appended to every crate with a planted bug, to check whether a bug is
/// enabled.
const SWITCH: &str = r#"
mod planted {
    static SWITCHED_ON: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("ENGRAM_PLANTED").ok());

    pub(crate) fn is_on(bug: &str) -> bool {
        SWITCHED_ON.as_deref() == Some(bug)
    }
}
"#;

#[cfg(test)]
mod tests {
    use super::*;

    const BUG: &str = "It counts too far.\netcd: #1, mended in 3.6.9\n\n--- store/src/a.rs\n\
                       \x20   count(1);\n+++\n    count(1 + u64::from(PLANTED));\n";

    #[test]
    fn bug_replaces_whole_lines_that_occur_exactly_once() {
        let bug = PlantedBug::read("far", BUG).expect("it is one");
        assert_eq!(bug.of_etcd.as_deref(), Some("#1, mended in 3.6.9"));
        assert_eq!(bug.files().collect::<Vec<_>>(), ["store/src/a.rs"]);
        let plant = |text| bug.places[0].plant(text, "on()");
        let planted = plant("{\n    count(1);\n}\n").expect("one place");
        assert_eq!(planted, "{\n    count(1 + u64::from(on()));\n}\n");
        assert!(plant("{\n    count(1);\n    count(1);\n}\n").is_err());
        assert!(plant("{\n        count(1);\n}\n").is_err(), "more indented: another line");
    }

    #[test]
    fn bug_without_a_planted_marker_or_description_is_rejected() {
        assert!(PlantedBug::read("far", &BUG.replace("PLANTED", "true")).is_err());
        assert!(PlantedBug::read("far", &BUG.replace("far.", "far")).is_err());
    }

    #[test]
    fn switch_module_reads_the_environment_variable() {
        assert!(SWITCH.contains(VARIABLE));
    }
}
