//! Gives a test its own process, even if the test runner uses threads.

use std::process::Command;

const IS_CHILD: &str = "ENGRAM_TEST_IS_CHILD";

/// Starts the calling test again in a new process, and runs `test` there.
#[allow(clippy::disallowed_methods, reason = "the variable tells the child from its parent")]
pub fn run_in_own_process(test: fn()) {
    if std::env::var_os(IS_CHILD).is_some() {
        return test();
    }
    let thread = std::thread::current();
    let name = thread.name().expect("a test's thread has the name of the test");
    let program = std::env::current_exe().expect("a test knows its program");
    let output = Command::new(program).args(["--exact", name]).env(IS_CHILD, "1").output();
    let output = output.expect("the program starts");
    let report = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    // A name that selects no test would succeed too.
    assert!(output.status.success() && report.contains(" 1 passed"), "{report}{errors}");
}
