//! Measures the bytes that an append writes to disk, using the kernel's I/O counters.
//!
//! Must not know: openraft.

use std::sync::Arc;

use engram_raft::log::{Log, LogLimits, LogStart, RealLogFiles};

use super::support::{OWNER, Plain, SMALL, entry};

/// Returns the bytes that this thread made the kernel write to a disk.
fn written_bytes() -> u64 {
    let io = std::fs::read_to_string("/proc/thread-self/io").expect("the kernel counts I/O");
    let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).expect("a count of written bytes")
}

#[test]
#[ignore = "needs io-counters"]
fn an_append_writes_the_pages_that_it_touches_and_no_more() {
    const APPENDS: u64 = 200;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let files = Arc::new(RealLogFiles::open(directory.path()).expect("a directory"));
    let limits = LogLimits { segment_bytes: 1 << 20, ..SMALL };
    let (log, mut driver, _) =
        Log::<Plain>::open(files, OWNER, limits, LogStart::default()).expect("a new log");
    let before = written_bytes();
    for index in 1..=APPENDS {
        log.append([entry(1, index, 700)], Box::new(|_| ())).expect("it follows");
        driver.step_untimed();
    }
    let each = (written_bytes() - before) / APPENDS;
    assert!(each > 0, "no bytes were counted: set TMPDIR to a directory on a disk");
    assert!(each <= 2 * 4096, "{each} bytes for an entry of 700");
}
