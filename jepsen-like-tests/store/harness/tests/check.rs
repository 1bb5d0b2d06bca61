//! How `engram-harness check` responds to mistyped arguments.

use std::process::Command;

/// Runs `engram-harness check` and returns its exit status and standard error.
fn check(args: &[&str]) -> (Option<i32>, String) {
    let program = env!("CARGO_BIN_EXE_engram-harness");
    let output = Command::new(program).arg("check").args(args).output().expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn invalid_arguments_print_an_error_and_exit_with_status_2() {
    // No server listens on port 1. On an ephemeral port, a client could connect to itself.
    let closed = "127.0.0.1:1";
    let rows = [
        (&["--binary", "/nonexistent/etcd"][..], "there is no such program"),
        (&["--binary", "/bin/true", "--members", "0"], "1 to 7 fit on one machine"),
        (
            &["--binary", "/bin/true", "--members", "2", "--faults", "bit-flip"],
            "at least 3 members",
        ),
        (&["--binary", "/bin/true", "--members", "1", "--faults", "cut"], "at least 3 members"),
        (&["--binary", "/bin/true", "--rounds", "0"], "0 is not in 1.."),
        (&["--binary", "/bin/true", "--report", "/nonexistent/a.html"], "there is no such folder"),
        (&["--binary", "/bin/true", "--", "--data-dir=mine"], "it chooses where they are"),
        (&["--binary", "/bin/true", "--", "-wal-dir", "mine"], "it chooses where they are"),
        (&["--endpoints", closed], "cannot be reached: Connection refused"),
        (&["--endpoints", "ftp://a"], "ftp is neither http nor https"),
        (&["--endpoints", closed, "--prefix", ""], "all keys would be below it"),
        (&["--endpoints", closed, "--members", "5"], "cannot be used with"),
        (&[], "required arguments were not provided"),
    ];
    for (args, text) in rows {
        let (status, stderr) = check(args);
        assert_eq!(status, Some(2), "{args:?}: {stderr}");
        assert!(stderr.contains(text), "{args:?}: {stderr}");
    }
}
