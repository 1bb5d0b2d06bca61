//! Checks that `engram ctl` has every subcommand and flag of etcdctl, by comparing the help output
//! of each subcommand.
//!
//! Must not know: any subcommand or flag by name, except the hidden flags.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use tokio::process::Command;

/// The flags that `engram ctl` accepts but hides from its help, because they expose data to other
/// users or are rejected with an explanation.
pub(super) const HIDDEN: &[&str] =
    &["del --range", "user add --new-user-password", "options --write-out"];

/// Compares the two command trees. Returns the number of subcommands and flags present, and a list
/// of the missing ones.
pub async fn run(etcdctl: &Path, engram: &Path) -> Result<(u64, Vec<String>)> {
    let (mut present, mut missing) = (0, Vec::new());
    let mut open = vec![Vec::<String>::new()];
    while let Some(verb) = open.pop() {
        let etcdctl_help = help(etcdctl, &[], &verb).await?;
        let engram_help = help(engram, &["ctl"], &verb).await?;
        let name = verb.join(" ");
        let is_there = engram_help.contains(format!("Usage: engram ctl {name}").trim_end());
        if !is_there {
            missing.push(format!("etcdctl {name}"));
            continue;
        }
        present += 1;
        for flag in flags(&etcdctl_help, "Flags:") {
            note(&name, &flag, &engram_help, &mut present, &mut missing);
        }
        for inner in verbs(&etcdctl_help) {
            open.push(verb.iter().cloned().chain([inner]).collect());
        }
    }
    let global = Command::new(etcdctl).arg("options").output().await?;
    let global = String::from_utf8_lossy(&global.stdout).into_owned();
    let engram_help = help(engram, &["ctl"], &["get".to_owned()]).await?;
    let options = flags(&global, "The following options can be passed to any command:");
    ensure!(options.len() > 10, "etcdctl's help has no section of global options");
    for flag in options {
        note("options", &flag, &engram_help, &mut present, &mut missing);
    }
    ensure!(present > 100, "only {present} verbs and flags were found in the help of etcdctl");
    for flag in HIDDEN {
        match missing.iter().position(|it| it == flag) {
            Some(at) => drop(missing.remove(at)),
            None => bail!("this exception matched nothing: {flag}"),
        }
    }
    Ok((present, missing))
}

fn note(verb: &str, flag: &str, help: &str, present: &mut u64, missing: &mut Vec<String>) {
    let line = format!("{verb} --{flag}");
    let is_listed = help.split([' ', '\n', ',', '=', '[']).any(|word| word == format!("--{flag}"));
    match is_listed {
        true => *present += 1,
        false => missing.push(line),
    }
}

async fn help(program: &Path, first: &[&str], verb: &[String]) -> Result<String> {
    let mut command = Command::new(program);
    let output = command.args(first).args(verb).arg("--help").env_clear().output().await?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the subcommands in a help text: the indented lines after each heading that ends in
/// "commands".
fn verbs(help: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut inside = false;
    for line in help.lines() {
        if let Some(indented) = line.strip_prefix("  ") {
            let name = indented.split_whitespace().next().unwrap_or_default();
            if inside && name != "help" {
                found.push(name.to_owned());
            }
        } else if !line.is_empty() {
            inside = line.trim_end_matches(':').to_ascii_lowercase().ends_with("commands");
        }
    }
    found
}

/// Returns the long flags listed between a heading and the next heading of a help text.
fn flags(help: &str, headline: &str) -> Vec<String> {
    let behind = help.lines().skip_while(|line| *line != headline).skip(1);
    let lines = behind.take_while(|line| line.is_empty() || line.starts_with(' '));
    let names = lines.filter_map(|line| {
        let flag = line.trim_start();
        let flag =
            flag.split_once(", ").filter(|(short, _)| short.len() == 2).map_or(flag, |f| f.1);
        let name = flag.strip_prefix("--")?.split([' ', '=', '[']).next()?;
        (name != "help").then(|| name.to_owned())
    });
    names.collect()
}

#[cfg(test)]
mod tests {
    use super::{flags, note, verbs};

    const HELP: &str = "What it does\n\nUsage:\n  etcdctl x\n\nKey-value commands\n  get    reads\n  \
                        help   tells\n\nFlags:\n  -a, --all[=true]   all\n      --b int  b\n  -h, \
                        --help  help\n\nGlobal Flags:\n      --hex\n";

    #[test]
    fn verbs_and_flags_are_read_from_help() {
        assert_eq!(verbs(HELP), ["get"]);
        assert_eq!(flags(HELP, "Flags:"), ["all", "b"]);
    }

    #[test]
    fn flag_absent_from_the_help_is_reported_as_missing() {
        let (mut present, mut missing) = (0, Vec::new());
        note("get", "b", "  -b, --b <B>", &mut present, &mut missing);
        note("get", "bb", "  -b, --b <B>", &mut present, &mut missing);
        assert_eq!((present, missing), (1, vec!["get --bb".to_owned()]));
    }
}
