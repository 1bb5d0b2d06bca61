//! Shows the plan of a command that changes a cluster, and asks for consent.

use std::io::{self, IsTerminal as _};

use anyhow::{Result, ensure};
use clap::Args;

use crate::help;

#[expect(missing_docs, reason = "clap would print a doc comment")]
#[derive(Debug, Clone, Copy, Args)]
pub struct ConfirmFlags {
    /// Carry out the plan without asking
    #[arg(long, short)]
    pub yes: bool,
    /// Run the checks and print the plan, but change nothing
    #[arg(long)]
    pub dry_run: bool,
}

impl ConfirmFlags {
    /// Prints the steps, and returns whether to carry them out, which is false with `--dry-run`.
    /// *Errors*: the user declined, or cannot be asked.
    pub fn confirm(self, steps: &[String]) -> Result<bool> {
        let lines = (1..).zip(steps).map(|(number, step)| format!("  {number}. {step}\n"));
        help::print_stdout(&format!("Plan:\n{}", lines.collect::<String>()));
        self.ask()
    }

    /// Does the same as [`Self::confirm`], for a plan that has been printed.
    pub fn ask(self) -> Result<bool> {
        if self.dry_run {
            help::print_stdout("Nothing was changed (--dry-run).\n");
        } else if !self.yes {
            ensure!(
                io::stdin().is_terminal(),
                "nothing was changed: add --yes to carry out the plan"
            );
            help::print_stdout("Continue? [y/N] ");
            let mut reply = String::new();
            io::stdin().read_line(&mut reply)?;
            ensure!(matches!(&*reply.trim().to_lowercase(), "y" | "yes"), "nothing was changed");
        }
        Ok(!self.dry_run)
    }
}
