//! kubectl transcripts: the same command lines run against both sides, their output compared.
//!
//! Must not know: which API server a side has.

pub mod accepted;
mod text;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rig::transcript::script::{self, Section};
use rig::transcript::{Comparable, Transcript, TranscriptOutcome, TranscriptSide as Home};

use self::accepted::RemovedLines;
use crate::sides::Side;

/// Parses this crate's kubectl script.
///
/// *Errors*: the script has a malformed line.
pub fn script() -> Result<Vec<Section>> {
    script::parse(include_str!("transcript.txt"))
}

/// Whether a section needs controllers, a scheduler and nodes.
#[must_use]
pub fn needs_controllers(section: &Section) -> bool {
    section.needs == "controllers"
}

/// Prepares a kubectl transcript for the two sides, without running it.
#[must_use]
pub fn transcript(
    kubectl: &Path,
    upstream: &Side,
    engram: &Side,
    removed: &Arc<RemovedLines>,
) -> Transcript {
    Transcript {
        program: kubectl.to_owned(),
        name: "kubectl",
        timeout: Duration::from_secs(100),
        watches_print_first: true,
        sides: [home(upstream, 0, Arc::clone(removed)), home(engram, 1, Arc::clone(removed))],
        outcome: TranscriptOutcome::default(),
    }
}

/// Each side has a home folder of its own, because kubectl caches discovery results there.
fn home(side: &Side, number: usize, removed: Arc<RemovedLines>) -> Home {
    let folder = side.folder.join("kubectl");
    let variable = |name: &str, path: &Path| (name.to_owned(), path.display().to_string());
    let environment = vec![
        variable("HOME", &folder),
        variable("TMPDIR", &folder),
        variable("KUBECONFIG", &side.kubeconfig),
    ];
    let port = side.port;
    let comparable: Comparable = Box::new(move |line, output| {
        let explains = line.words.first().is_some_and(|word| word == "explain");
        let command = line.display();
        let output = text::indent_raw_json(&command, output);
        text::comparable(&removed.remove(number, &command, &output), port, explains)
    });
    Home::new(folder, environment, comparable)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_script_is_read_and_long_enough() {
        let sections = super::script().expect("the file is part of this crate");
        let lines: usize = sections.iter().map(|section| section.lines().count()).sum();
        assert!(lines >= 120, "{lines}");
    }

    #[tokio::test]
    async fn a_command_that_hangs_on_both_sides_fails() {
        use super::*;
        let folder = tempfile::tempdir().unwrap();
        let side = |name| {
            let comparable: Comparable = Box::new(|_, output| text::comparable(output, 1, false));
            Home::new(folder.path().join(name), Vec::new(), comparable)
        };
        let mut transcript = Transcript {
            program: "sleep".into(),
            name: "sleep",
            timeout: Duration::from_millis(10),
            watches_print_first: false,
            sides: [side("upstream"), side("other")],
            outcome: TranscriptOutcome::default(),
        };
        transcript.run(&script::parse("== a\n$ 1000").unwrap()[0]).await.unwrap();
        assert_eq!((transcript.outcome.passed, transcript.outcome.failed), (0, 1));
    }
}
