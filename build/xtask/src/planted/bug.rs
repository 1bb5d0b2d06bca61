//! The file format of a planted bug. Each file is named after its bug.
//!
//! ```text
//! What the bug is, in a sentence.
//! etcd: the bug of etcd that it repeats, where it repeats one
//! test: the scripted test that fails with it, where there is one
//!
//! --- raft/src/consensus/read_index.rs
//!             whole lines of code, which occur once in that file, or else once in its crate
//! +++
//!             what stands there instead; PLANTED is true while the bug is switched on
//! ```
//!
//! A file may contain several replacements. Invariant: with all bugs planted and none switched on,
//! the product behaves as it does without them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use walkdir::WalkDir;

use super::place;

/// The placeholder in replacement text for the expression that is true while the bug is enabled.
const MARKER: &str = "PLANTED";

/// A harness that searches for planted bugs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finder {
    /// The simulation of the store.
    Simulation,
    /// The histories at the Kubernetes API.
    Histories,
}

impl Finder {
    /// Returns the word that selects the bugs of this harness.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Simulation => "simulation",
            Self::Histories => "histories",
        }
    }

    fn folder(self) -> &'static str {
        match self {
            Self::Simulation => "jepsen-like-tests/sim/planted",
            Self::Histories => "jepsen-like-tests/kubernetes/planted",
        }
    }
}

/// A planted bug, parsed from its file.
pub(crate) struct PlantedBug {
    /// The name of the bug, taken from its file name.
    pub(crate) name: String,
    /// The harness in whose folder the bug lies.
    pub(crate) finder: Finder,
    /// False for a bug in the folder `known`, which a harness need not find.
    pub(crate) must_be_found: bool,
    /// The etcd bug that this bug reproduces, if any.
    #[cfg(test)]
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
    /// Loads all bugs, sorted by name.
    pub(crate) fn all(root: &Path) -> Result<Vec<Self>> {
        let mut bugs = Vec::new();
        for finder in [Finder::Simulation, Finder::Histories] {
            for file in list_files(root, finder.folder(), "txt") {
                let text = std::fs::read_to_string(root.join(&file));
                let bug =
                    Self::read(Path::new(&file), finder, &text.with_context(|| file.clone())?);
                bugs.push(bug.context(file)?);
            }
        }
        bugs.sort_by(|one, other| one.name.cmp(&other.name));
        if let Some(pair) = bugs.windows(2).find(|pair| pair[0].name == pair[1].name) {
            bail!("two planted bugs are called {}", pair[0].name);
        }
        Ok(bugs)
    }

    fn read(file: &Path, finder: Finder, text: &str) -> Result<Self> {
        let mut parts = text.split("\n--- ");
        let head = parts.next().unwrap_or_default();
        ensure!(head.lines().any(|line| line.ends_with('.')), "the bug has no description");
        let places = parts.map(parse_place).collect::<Result<Vec<_>>>()?;
        ensure!(!places.is_empty(), "it names no file");
        let is_switched = places.iter().all(|place| place.planted.contains(MARKER));
        ensure!(is_switched, "a text has no {MARKER}: it would be there all the time");
        Ok(Self {
            name: file.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            finder,
            must_be_found: !file.parent().is_some_and(|folder| folder.ends_with("known")),
            #[cfg(test)]
            of_etcd: head.lines().find_map(|line| Some(line.strip_prefix("etcd: ")?.to_owned())),
            places,
        })
    }
}

fn parse_place(part: &str) -> Result<PlantedPlace> {
    let (file, texts) = part.split_once('\n').context("a file without a text")?;
    let (lines, planted) = texts.split_once("\n+++\n").context("a text without +++ after it")?;
    let whole = |text: &str| format!("{}\n", text.trim_end_matches('\n'));
    Ok(PlantedPlace { file: file.to_owned(), lines: whole(lines), planted: whole(planted) })
}

/// Returns the paths, relative to the root, of the files below a folder that have an extension.
fn list_files(root: &Path, folder: &str, extension: &str) -> Vec<String> {
    let paths = WalkDir::new(root.join(folder)).into_iter().flatten().map(|it| it.into_path());
    let wanted = paths.filter(|path| path.extension().is_some_and(|it| it == extension));
    wanted.filter_map(|path| Some(path.strip_prefix(root).ok()?.to_str()?.to_owned())).collect()
}

/// Plants the bugs, and returns the new text of each changed file, keyed by its relative path.
pub(crate) fn plant(root: &Path, bugs: &[PlantedBug]) -> Result<BTreeMap<String, String>> {
    let mut source = PlantedSource { root, changed: BTreeMap::new() };
    for bug in bugs {
        let switch = format!("crate::planted::is_on(\"{}\")", bug.name);
        for place in &bug.places {
            source.plant(place, &switch).with_context(|| format!("planting {}", bug.name))?;
        }
    }
    Ok(source.changed)
}

/// The source, with the bugs that are planted so far.
struct PlantedSource<'a> {
    root: &'a Path,
    changed: BTreeMap<String, String>,
}

impl PlantedSource<'_> {
    fn plant(&mut self, place: &PlantedPlace, switch: &str) -> Result<()> {
        let (folder, _) = place.file.split_once("/src/").context("the file is in no crate")?;
        let find_in = |file: String| {
            let found = place::find(&self.read(&file).unwrap_or_default(), &place.lines);
            found.into_iter().map(move |bytes| (file.clone(), bytes))
        };
        let mut found = Vec::from_iter(find_in(place.file.clone()));
        if found.is_empty() {
            let files = list_files(self.root, &format!("{folder}/src"), "rs");
            found.extend(files.into_iter().flat_map(find_in));
        }
        let [(file, bytes)] = &found[..] else {
            bail!("these lines of {} occur {} times:\n{}", place.file, found.len(), place.lines);
        };
        let mut text = self.read(file)?;
        text.replace_range(bytes.clone(), &place.planted.replace(MARKER, switch));
        self.changed.insert(file.clone(), text);
        let crate_root = if folder == "engram" { "main.rs" } else { "lib.rs" };
        let crate_root = format!("{folder}/src/{crate_root}");
        let text = self.read(&crate_root)?;
        if !text.ends_with(SWITCH) {
            self.changed.insert(crate_root, text + SWITCH);
        }
        Ok(())
    }

    fn read(&self, file: &str) -> Result<String> {
        match self.changed.get(file) {
            Some(text) => Ok(text.clone()),
            None => std::fs::read_to_string(self.root.join(file)).with_context(|| file.to_owned()),
        }
    }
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

    const BUG: &str = "It counts too far.\netcd: #1, fixed in 3.6.9\n\n--- store/src/a.rs\n\
                       \x20   count(1);\n+++\n    count(1 + u64::from(PLANTED));\n";
    const CODE: &str = "{\n    count(1);\n}\n";

    fn read(text: &str) -> Result<PlantedBug> {
        PlantedBug::read(Path::new("planted/far.txt"), Finder::Simulation, text)
    }

    /// Plants the bug in a crate whose files with these names each contain its line.
    fn plant_in(names: &[&str]) -> Result<BTreeMap<String, String>> {
        let root = tempfile::tempdir()?;
        let folder = root.path().join("store/src");
        std::fs::create_dir_all(&folder)?;
        std::fs::write(folder.join("lib.rs"), "")?;
        names.iter().try_for_each(|name| std::fs::write(folder.join(name), CODE))?;
        plant(root.path(), &[read(BUG)?])
    }

    #[test]
    fn bug_is_planted_in_the_named_file_and_its_crate_gets_the_switch() {
        let planted = "{\n    count(1 + u64::from(crate::planted::is_on(\"far\")));\n}\n";
        let expected = [("store/src/a.rs", planted), ("store/src/lib.rs", SWITCH)];
        let expected = expected.map(|(file, text)| (file.to_owned(), text.to_owned()));
        assert_eq!(plant_in(&["a.rs", "b.rs"]).unwrap(), expected.into());
        assert!(SWITCH.contains(VARIABLE));
    }

    #[test]
    fn bug_follows_its_lines_to_another_file_unless_that_is_ambiguous() {
        assert!(plant_in(&["b.rs"]).unwrap()["store/src/b.rs"].contains("is_on"));
        assert!(plant_in(&["b.rs", "c.rs"]).is_err());
        assert!(plant_in(&[]).is_err());
    }

    #[test]
    fn bug_without_a_planted_marker_or_description_is_rejected() {
        assert!(read(&BUG.replace("PLANTED", "true")).is_err());
        assert!(read(&BUG.replace("far.", "far")).is_err());
    }
}
