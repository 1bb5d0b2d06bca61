//! Tests the help of the command tree.

use crate::support::*;

/// Returns the subcommands that a help lists, which are indented by two spaces below a heading.
fn list_subcommands(help: &str) -> Vec<&str> {
    let sections = help.split("\n\n").filter_map(|it| it.split_once(":\n"));
    let lists = sections.filter(|it| !it.0.contains(['\n', ':']) && !it.0.starts_with("Example"));
    let rows = lists.flat_map(|it| it.1.lines()).filter_map(|it| it.strip_prefix("  "));
    let names = rows.filter_map(|row| row.split(' ').next());
    names.filter(|it| it.starts_with(char::is_lowercase) && *it != "help").collect()
}

#[tokio::test]
async fn help_prints_the_usage_of_every_listed_command_and_runs_none() {
    let shell = Shell::new();
    let mut open = vec![String::new()];
    let mut seen = Vec::new();
    while let Some(path) = open.pop() {
        let help = shell.ok(&format!("help {path}")).await;
        if !matches!(path.trim(), "server" | "apiserver" | "controllers") {
            assert!(help.contains(&format!("Usage: engram{path}")), "{path}:\n{help}");
            open.extend(list_subcommands(&help).iter().map(|name| format!("{path} {name}")));
        }
        seen.push(path.trim().to_owned());
    }
    for path in ["backup save", "follow switch", "node join", "ctl member replace", "util dump log"]
    {
        assert!(seen.iter().any(|it| it == path), "{path} is not listed");
    }
    for path in ["cluster backup", "cluster restore", "ctl doctor", "ctl follow", "node token"] {
        assert!(!seen.iter().any(|it| it == path), "{path} is an earlier spelling");
        assert_lines(&shell.ok(&format!("help {path}")).await, &[&format!("Usage: engram {path}")]);
    }
    for line in ["backup keygen key", "man pages", "dev --data-dir", "dev -- touch file"] {
        assert_lines(&shell.ok(&format!("help {line}")).await, &["Usage"]);
    }
    assert_eq!(std::fs::read_dir(&shell.0).expect("a folder").count(), 0);
}

#[tokio::test]
async fn help_succeeds_with_unknown_words() {
    for (line, usage, remark) in [
        ("help nonsense", "Usage: engram <command>", "`nonsense` is not a command"),
        ("--help foo", "Usage: engram <command>", "`foo` is not a command"),
        ("help cluster int", "Usage: engram cluster", "`engram cluster` has no command `int`"),
        ("help ctl help", "Usage: engram ctl", ""),
    ] {
        let (code, out, error) = run_line(line).await;
        assert!(code == 0 && out.contains(usage), "{line}: {code} {out}");
        assert!(error.contains(remark) && error.is_empty() == remark.is_empty(), "{line}: {error}");
    }
}

#[tokio::test]
async fn a_cluster_folder_without_a_server_in_the_environment_is_an_error() {
    let shell = Shell::new();
    for line in ["backup save file", "doctor", "top", "console", "follow status"] {
        let mut command = shell.command(line);
        let (code, text) = run_combined(command.env("ENGRAM_CLUSTER_DIR", "typo")).await;
        assert!(code != 0 && text.contains("names typo, which holds no server"), "{line}: {text}");
    }
}

#[tokio::test]
async fn follow_status_waits_for_a_member_that_does_not_listen_yet() {
    let (shell, port) = (Shell::new(), free_ports());
    let line = format!("follow status --endpoints=127.0.0.1:{port} {}", long_timeouts());
    shell.fails(&line, "cannot reach").await;
    let child = shell.command(&format!("{line} --wait")).spawn().expect("it starts");
    let mut waiting = Server::once_logged(child, port, "Using the store").await;
    let _member = start_member(&shell.path("data"), port, "").await;
    assert!(waiting.wait_for_exit().await.success());
}

#[tokio::test]
async fn help_is_grouped_by_task() {
    for (line, patterns) in [
        ("help", ["Inspect:", "  doctor ", "Protect:", "  backup "]),
        (
            "help cluster",
            ["Create and run servers:", "  init ", "Grant and end access:", "  revoke "],
        ),
        ("ctl --help", ["Read and write keys:", "  get ", "Control access:", "  user "]),
    ] {
        assert_lines(&run_line(line).await.1, &patterns);
    }
}

#[tokio::test]
async fn versions_are_printed_as_json_and_unknown_arguments_are_still_ignored() {
    for line in ["version -o json", "util version -o json", "ctl version -o json"] {
        let report: serde_json::Value = run_line(line).await.1.parse().expect("JSON");
        assert_eq!(report["version"], env!("CARGO_PKG_VERSION"), "{line}");
    }
    assert_eq!(run_line("version --short").await, run_line("version").await);
    let plain = run_line("version").await.1;
    for flags in ["-o yaml", "--output=short", "-o", "--help", "-h"] {
        let (code, out, _) = run_line(&format!("version {flags}")).await;
        assert_eq!((code, &out), (0, &plain), "{flags}");
    }
}

#[tokio::test]
async fn a_command_whose_output_cannot_be_written_fails_and_says_why() {
    let shell = Shell::new();
    for line in ["version", "help", "backup keygen key"] {
        let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has it");
        let child = shell.command(line).stdout(full).stderr(std::process::Stdio::piped()).spawn();
        let output = child.expect("it starts").wait_with_output().await.expect("it ends");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{line}: {errors}");
        assert_lines(&errors, &["cannot write to standard output: No space left on device"]);
    }
}
