//! `engram server`: runs one member, configured by etcd's flags.

mod config_log;
mod data_dir;
mod founding;
mod join;
mod lifecycle_log;
mod marked_log;
mod memory;
mod peer_log;
mod peers;
pub mod repair;
pub mod store_access;
mod take_over;
pub mod wiring;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use server::config::{self, ConfigError, Resolution, Treatment};
use system::file_limit;
use system::help;
use system::logging;
use system::machine::ThisMachine;

/// The name under which the program was invoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CalledAs {
    /// Invoked as `engram server`.
    Engram,
    /// Invoked as `etcd`.
    Etcd,
}

/// The exit code for arguments that cannot be parsed, the same as in etcd.
const EXIT_UNPARSABLE: u8 = 2;
/// The exit code for a configuration that parses but cannot be used, the same as in etcd.
const EXIT_UNUSABLE: u8 = 1;

/// The environment variable that `engram dev` sets for its child members, which makes them exit
/// when their standard input closes.
pub const PARENT_VARIABLE: &str = "ENGRAM_PARENT";

/// Runs a member until it is stopped.
pub fn run(args: impl Iterator<Item = OsString>, invoked_as: CalledAs) -> ExitCode {
    let args: Vec<String> = args.map(|arg| arg.to_string_lossy().into_owned()).collect();
    for arg in &args {
        match arg.trim_start_matches('-') {
            "help" | "h" if arg.starts_with('-') => return help::print_result(&flags_help()),
            "version" if arg.starts_with('-') => return help::print_etcd_version(),
            _ => {}
        }
    }
    if let Some(mode @ ("gateway" | "grpc-proxy" | "proxy")) = args.first().map(String::as_str) {
        help::print_error(&format!(
            "`{mode}` is not supported: Engram runs as a store member, not as a proxy; point \
             clients at the members"
        ));
        return ExitCode::from(EXIT_UNPARSABLE);
    }
    let environment: BTreeMap<String, String> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    match config::read_on(&ThisMachine, &args, &environment) {
        Ok(resolved) => start(resolved, environment.contains_key(PARENT_VARIABLE)),
        Err(error) => report_config_error(&error, invoked_as),
    }
}

/// Reports why a configuration was rejected. Compat: the log message and the exit codes are etcd's.
fn report_config_error(error: &ConfigError, invoked_as: CalledAs) -> ExitCode {
    if error.unusable && invoked_as == CalledAs::Etcd {
        let outputs = ["default".to_owned()];
        // Use the default log level and output, because there is no valid configuration to take
        // them from.
        drop(logging::start("info", config::LogFormat::Json, &outputs));
        tracing::warn!(error = error.text, "failed to verify flags");
        return ExitCode::from(EXIT_UNUSABLE);
    }
    help::print_error(&error.text);
    if io::stderr().is_terminal() {
        help::print_error("`engram server --help` lists the flags");
    }
    ExitCode::from(if error.unusable { EXIT_UNUSABLE } else { EXIT_UNPARSABLE })
}

fn start(resolved: Resolution, has_parent: bool) -> ExitCode {
    let Resolution { config, warnings, config_file } = resolved;
    let (outputs, rotation) = (&config.log_outputs, config.log_rotation);
    let logging = logging::start_rotated(&config.log_level, config.log_format, outputs, rotation);
    if let Err(error) = logging {
        help::print_error(&format!("{error:#}"));
        return ExitCode::FAILURE;
    }
    if let Some(path) = config_file {
        tracing::info!(
            path,
            "loaded server configuration, other configuration command line flags and environment \
             variables will be ignored if provided"
        );
    }
    file_limit::raise();
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let logs_to_terminal = io::stderr().is_terminal()
        && config.log_outputs.iter().all(|output| output == "default" || output == "stderr");
    let process = wiring::MemberProcess { has_parent, ..Default::default() };
    match process.run(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<repair::RepairGranted>() => {
            help::print_error(&format!("cannot restart: {}", repair::RepairGranted::restart()));
            ExitCode::FAILURE
        }
        Err(error) => {
            if !logs_to_terminal {
                tracing::error!(error = format!("{error:#}"), "the member stopped");
            }
            help::print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn flags_help() -> String {
    let mut text = String::from(
        "Usage: engram server [flags]\n\n\
         Runs one member. Each flag is also read from its ETCD_* variable; the flag takes \
         precedence.\n\n",
    );
    for flag in config::FLAGS {
        if let Treatment::Honoured(description) = flag.treatment {
            text.push_str(&format!(
                "  --{} '{}'\n        {description}\n",
                flag.name, flag.default
            ));
        }
    }
    text.push_str("\nOther flags of etcd are ignored with a warning or rejected with a reason:\n");
    text.push_str("docs/compatibility/flags.md lists them all.\n");
    text
}
