//! The command-line options of `engram-harness check`.
//!
//! Compat: the options for a running cluster have the same names as in etcdctl.

use std::path::PathBuf;

use clap::{ArgGroup, Args};

use super::faults::ClusterFault;
use super::scenarios::Scenario;

/// The text that follows the options in the help of `check`.
pub const CHECK_HELP: &str = "\
Exit status: 0 if all guarantees hold, 1 if a guarantee was violated, 2 if the check could not run.

With --binary, the check starts all members on this machine, in a temporary directory. With \
--endpoints, it injects no faults and does not compact. It writes only under a prefix that must be \
empty, and deletes those keys at the end.";

/// The options of `check`.
#[derive(Debug, Clone, Default, Args)]
#[command(group = ArgGroup::new("target").required(true).args(["binary", "endpoints"]))]
pub struct CheckArguments {
    /// Start a cluster from this etcd or engram binary, and inject faults while clients use it
    #[arg(long, value_name = "PROGRAM")]
    pub(super) binary: Option<PathBuf>,
    /// Check a running cluster through these endpoints
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub(super) endpoints: Vec<String>,
    /// Write the verdicts, a timeline and the counterexamples to this HTML file
    #[arg(long, value_name = "FILE.html")]
    pub(super) report: Option<PathBuf>,
    /// Random seed for the faults and the load
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,

    /// Number of cluster members [default: 3]
    #[arg(long, conflicts_with = "endpoints", help_heading = "With --binary")]
    pub(super) members: Option<usize>,
    /// Number of rounds, each with up to four faults [default: one for each kind of fault]
    #[arg(long, conflicts_with = "endpoints", help_heading = "With --binary")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) rounds: Option<u64>,
    /// Inject only these kinds of faults [default: all from kill to compact]
    #[arg(
        long,
        value_delimiter = ',',
        conflicts_with = "endpoints",
        help_heading = "With --binary"
    )]
    pub(super) faults: Vec<ClusterFault>,
    /// Run these scenarios instead of random faults; each reproduces a known etcd bug
    #[arg(
        long,
        value_delimiter = ',',
        conflicts_with_all = ["endpoints", "rounds", "faults", "members"],
        help_heading = "With --binary"
    )]
    pub(super) scenario: Vec<Scenario>,
    /// Flags for each member, after `--`
    #[arg(last = true, conflicts_with = "endpoints", help_heading = "With --binary")]
    pub(super) flags: Vec<String>,

    /// Duration of the check, in seconds [default: 10]
    #[arg(long, conflicts_with = "binary", help_heading = "With --endpoints")]
    pub(super) seconds: Option<u64>,
    /// Record one history at a lower rate, so that members may be down except at its start and end
    #[arg(long, conflicts_with = "binary", help_heading = "With --endpoints")]
    pub(super) outages: bool,
    /// Prefix for all test keys; it must not be in use [default: a random prefix]
    #[arg(long, conflicts_with = "binary", help_heading = "With --endpoints")]
    pub(super) prefix: Option<String>,
    /// User to authenticate as: name or name:password
    #[arg(long, conflicts_with = "binary", help_heading = "With --endpoints")]
    pub(super) user: Option<String>,
    /// Password of the user, if not given in --user
    #[arg(long, requires = "user", help_heading = "With --endpoints")]
    pub(super) password: Option<String>,
    /// CA bundle for verifying server certificates [default: the system's CAs]
    #[arg(long, value_name = "FILE", conflicts_with = "binary", help_heading = "With --endpoints")]
    pub(super) cacert: Option<PathBuf>,
    /// Client certificate file
    #[arg(long, value_name = "FILE", requires = "key", help_heading = "With --endpoints")]
    pub(super) cert: Option<PathBuf>,
    /// Client private key file
    #[arg(long, value_name = "FILE", requires = "cert", help_heading = "With --endpoints")]
    pub(super) key: Option<PathBuf>,
    /// Skip verification of server certificates (for tests only)
    #[arg(long, conflicts_with = "binary", help_heading = "With --endpoints")]
    pub(super) insecure_skip_tls_verify: bool,
}

impl CheckArguments {
    /// Returns the arguments for a short check of a running cluster below a prefix.
    pub(super) fn for_endpoint(url: &str, prefix: &str) -> Self {
        Self {
            endpoints: vec![url.to_owned()],
            prefix: Some(prefix.to_owned()),
            seed: 1,
            seconds: Some(2),
            ..Self::default()
        }
    }

    /// Returns the command line that repeats this check, without the password.
    pub(super) fn repeat_command(&self) -> String {
        let mut args = vec!["engram-harness check".to_owned()];
        let mut add = |flag: &str, value: Option<String>| {
            args.extend(value.map(|value| format!("{flag} {}", quoted(&value))));
        };
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        add("--binary", path(&self.binary));
        add("--endpoints", (!self.endpoints.is_empty()).then(|| self.endpoints.join(",")));
        add("--scenario", listed(self.scenario.iter().map(|scenario| scenario.name())));
        add("--members", self.members.map(|members| members.to_string()));
        add("--rounds", self.rounds.map(|rounds| rounds.to_string()));
        add("--faults", listed(self.faults.iter().map(|fault| fault.name())));
        add("--seed", self.scenario.is_empty().then(|| self.seed.to_string()));
        add("--seconds", self.seconds.map(|seconds| seconds.to_string()));
        let user = self.user.as_deref().map(|user| user.split(':').next().unwrap_or_default());
        add("--user", user.map(str::to_owned));
        add("--cacert", path(&self.cacert));
        add("--cert", path(&self.cert));
        add("--key", path(&self.key));
        if self.outages {
            args.push("--outages".to_owned());
        }
        if self.insecure_skip_tls_verify {
            args.push("--insecure-skip-tls-verify".to_owned());
        }
        if !self.flags.is_empty() {
            args.push("--".to_owned());
            args.extend(self.flags.iter().map(|flag| quoted(flag)));
        }
        args.join(" ")
    }
}

fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let names: Vec<_> = names.collect();
    (!names.is_empty()).then(|| names.join(","))
}

/// Quotes an argument for the shell if necessary.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=+@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        check: CheckArguments,
    }

    fn parse(args: &str) -> Result<CheckArguments, clap::Error> {
        let args = ["check"].into_iter().chain(args.split_whitespace());
        CommandLine::try_parse_from(args).map(|line| line.check)
    }

    #[test]
    fn binary_and_endpoint_options_are_mutually_exclusive() {
        assert!(parse("").is_err());
        assert!(parse("--binary etcd --endpoints http://a").is_err());
        assert!(parse("--endpoints http://a --members 5").is_err());
        assert!(parse("--binary etcd --seconds 5").is_err());
        assert!(parse("--binary etcd --scenario early-progress --rounds 5").is_err());
        let both = parse("--endpoints http://a,http://b").expect("two endpoints");
        assert_eq!(both.endpoints, ["http://a", "http://b"]);
    }

    #[test]
    fn repeat_command_omits_the_password() {
        let line = "--endpoints http://a --user root:secret --seconds 5";
        let command = parse(line).expect("it parses").repeat_command();
        let text = "engram-harness check --endpoints http://a --seed 1 --seconds 5 --user root";
        assert_eq!(command, text);
        let line = "--binary /a/etcd --faults kill,cut --seed 7 -- --log-level=error";
        let command = parse(line).expect("it parses").repeat_command();
        let text = "engram-harness check --binary /a/etcd --faults kill,cut --seed 7 -- \
                    --log-level=error";
        assert_eq!(command, text);
        assert_eq!(quoted("it's"), r"'it'\''s'");
    }
}
