//! Compares the verdicts of the linearizability checker with those of Porcupine.
//!
//! A correct server gives only linearizable histories, so seeded mutations supply the others.
//!
//! Must not know: how a history was recorded.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use checkers::history::{ClientAction, Operation, ReadValue, SwapOutcome};
use checkers::linear::{self, LinearizabilityError};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde::Serialize;

const MUTANTS_PER_HISTORY: usize = 20;
/// The maximum number of recorded operations with unknown outcome that a mutant keeps. Each such
/// operation can double the search in an illegal history.
const UNKNOWN_MAX: usize = 4;
/// A mutation takes a value or a time from an operation that is at most this far away.
const NEIGHBOR_DISTANCE: usize = 4;

/// The result of comparing the verdicts of the two checkers.
#[derive(Debug, Default)]
pub(super) struct VerdictComparison {
    /// The number of histories that both checkers accept.
    pub(super) linearizable: usize,
    /// The number of histories that both checkers reject.
    pub(super) illegal: usize,
    /// A description of each history on which the checkers disagree, with both verdicts.
    pub(super) disagreements: Vec<String>,
}

/// An operation as `jepsen-like-tests/rig/peers/porcupine` reads it.
#[derive(Default, Serialize)]
struct PorcupineOperation<'a> {
    kind: &'static str,
    invoked: u64,
    returned: Option<u64>,
    value: &'a str,
    expected: &'a str,
    found: &'a str,
    success: bool,
}

/// Gives histories of single keys, and mutants of them, to both checkers. All are saved in `file`.
pub(super) async fn compare(
    porcupine: &Path,
    file: &Path,
    recorded: &[Vec<Operation>],
    seed: u64,
) -> Result<VerdictComparison> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut output = BufWriter::new(File::create(file)?);
    let mut own_verdicts = Vec::new();
    for history in recorded {
        let mutants = (0..MUTANTS_PER_HISTORY).map(|_| make_mutant(history, &mut random));
        for history in mutants.chain([history.clone()]) {
            serde_json::to_writer(&mut output, &Vec::from_iter(history.iter().map(encode)))?;
            writeln!(output)?;
            own_verdicts.push(match linear::check(&history) {
                Ok(()) => "linearizable",
                Err(LinearizabilityError::Illegal { .. }) => "illegal",
                Err(LinearizabilityError::Undecided) => "undecided",
            });
        }
    }
    output.flush()?;
    let mut command = tokio::process::Command::new(porcupine);
    let ended = command.stdin(File::open(file)?).kill_on_drop(true).output().await;
    let ended = ended.context("running porcupine")?;
    ensure!(ended.status.success(), "porcupine: {}", String::from_utf8_lossy(&ended.stderr));
    let verdicts = String::from_utf8(ended.stdout)?;
    ensure!(verdicts.lines().count() == own_verdicts.len(), "porcupine skipped a history");

    let mut comparison = VerdictComparison::default();
    for (line, (own, other)) in (1..).zip(own_verdicts.into_iter().zip(verdicts.lines())) {
        match own {
            _ if own != other => comparison.disagreements.push(format!(
                "line {line} of {} is {own} for Engram's checker, but {other} for Porcupine",
                file.display()
            )),
            "illegal" => comparison.illegal += 1,
            _ => comparison.linearizable += 1,
        }
    }
    Ok(comparison)
}

fn encode(operation: &Operation) -> PorcupineOperation<'_> {
    fn text(found: Option<&ReadValue>) -> &str {
        found.map_or("", |found| &found.value)
    }
    let (invoked, returned) = (operation.invoked_ns, operation.returned_ns);
    let base = |kind| PorcupineOperation { kind, invoked, returned, ..Default::default() };
    match &operation.action {
        ClientAction::Read { found } => {
            PorcupineOperation { found: text(found.as_ref()), ..base("read") }
        }
        ClientAction::Write { value } => PorcupineOperation { value, ..base("write") },
        ClientAction::Delete { existed } => {
            PorcupineOperation { success: *existed == Some(true), ..base("delete") }
        }
        ClientAction::Swap { expected, value, outcome } => PorcupineOperation {
            value,
            expected: expected.as_deref().unwrap_or_default(),
            found: match outcome {
                Some(SwapOutcome::Mismatch(found)) => text(found.as_ref()),
                Some(SwapOutcome::Done) | None => "",
            },
            success: *outcome == Some(SwapOutcome::Done),
            ..base("swap")
        },
    }
}

fn make_mutant(history: &[Operation], random: &mut ChaCha8Rng) -> Vec<Operation> {
    let mut mutant = history.to_vec();
    let mut unknown = 0;
    mutant.retain(|operation| {
        unknown += usize::from(operation.returned_ns.is_none());
        operation.returned_ns.is_some() || unknown <= UNKNOWN_MAX
    });
    for _ in 0..random.random_range(1..=3) {
        if !mutant.is_empty() {
            mutate(&mut mutant, random);
        }
    }
    mutant
}

/// Removes an operation, or changes its response or its time.
fn mutate(history: &mut Vec<Operation>, random: &mut ChaCha8Rng) {
    let at = random.random_range(0..history.len());
    let near = at.saturating_sub(NEIGHBOR_DISTANCE)..history.len().min(at + NEIGHBOR_DISTANCE);
    let neighbor = history[random.random_range(near)].clone();
    let operation = &mut history[at];
    match random.random_range(0..5) {
        0 => drop(history.remove(at)),
        1 => {
            operation.returned_ns = None;
            match &mut operation.action {
                ClientAction::Delete { existed } => *existed = None,
                ClientAction::Swap { outcome, .. } => *outcome = None,
                ClientAction::Read { .. } | ClientAction::Write { .. } => {}
            }
        }
        // Equal times test how both checkers order a response and a request.
        2 => {
            operation.invoked_ns = neighbor.returned_ns.unwrap_or(neighbor.invoked_ns);
            operation.returned_ns = operation.returned_ns.map(|_| operation.invoked_ns + 1);
        }
        _ => falsify_response(&mut operation.action, neighbor.action),
    }
}

fn falsify_response(action: &mut ClientAction, neighbor: ClientAction) {
    let other = match neighbor {
        ClientAction::Write { value } | ClientAction::Swap { value, .. } => {
            Some(ReadValue { value, mod_revision: 0 })
        }
        ClientAction::Read { found } => found,
        ClientAction::Delete { .. } => None,
    };
    match action {
        ClientAction::Read { found } => *found = other,
        ClientAction::Write { value } => value.push('?'),
        ClientAction::Delete { existed } => *existed = existed.map(|existed| !existed),
        ClientAction::Swap { outcome: None, .. } => {}
        ClientAction::Swap { outcome: Some(outcome), .. } => {
            let is_done = *outcome == SwapOutcome::Done;
            *outcome = if is_done { SwapOutcome::Mismatch(other) } else { SwapOutcome::Done };
        }
    }
}
