//! Regenerates the fact files of the schema crate.
//!
//! The generator is a Go program that reads Kubernetes' published modules, so this is the only
//! xtask command that itself needs Go.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

const GENERATOR: &str = "objects/schema/generator";
/// Each fact file, with the generator arguments that produce it.
const FACTS: [(&str, &[&str]); 3] = [
    ("objects/schema/facts/kubernetes", &[]),
    ("objects/schema/facts/roles", &["roles"]),
    ("objects/schema/facts/gates", &["gates"]),
];

/// Returns whether the generator, which pins the modules that it reads, is newer than the facts.
pub(crate) fn has_edited_generator(root: &Path) -> bool {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(root).output();
        output.map(|it| it.stdout).unwrap_or_default()
    };
    let last_of_facts = ["log", "-1", "--format=%H", "--", FACTS[0].0, FACTS[1].0, FACTS[2].0];
    !git(&["status", "--porcelain", GENERATOR]).is_empty()
        || git(&last_of_facts) != git(&[&last_of_facts[..], &[GENERATOR]].concat())
}

/// Runs the generator for each fact file, and writes its output if it succeeds.
pub(crate) fn run(root: &Path) -> Result<bool> {
    for (file, arguments) in FACTS {
        let output = Command::new("go")
            .args(["run", "."])
            .args(arguments)
            .current_dir(root.join(GENERATOR))
            .stderr(Stdio::inherit())
            .output()
            .context("go run; is Go installed?")?;
        ensure!(output.status.success(), "the generator failed");
        std::fs::write(root.join(file), &output.stdout).with_context(|| format!("write {file}"))?;
        println!("wrote {file}, {} bytes", output.stdout.len());
    }
    Ok(true)
}
