//! The exit of a process that uses RocksDB. `prepare_exit` affects the whole process, so this test
//! has a process of its own.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use engram_store_rocks::{Rocks, RocksOptions, prepare_exit};

use crate::support::process::run_in_own_process;

#[test]
fn no_database_is_opened_or_closed_once_the_process_exits() {
    run_in_own_process(open_and_close_during_exit);
}

fn open_and_close_during_exit() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let engine =
        Rocks::open(&directory.path().join("one"), &RocksOptions::default()).expect("opens");
    prepare_exit();
    let (closed, finished) = mpsc::channel();
    let (opened, path) = (closed.clone(), directory.path().join("two"));
    std::thread::spawn(move || {
        drop(engine);
        closed.send("closed")
    });
    std::thread::spawn(move || {
        let _engine = Rocks::open(&path, &RocksOptions::default());
        opened.send("opened")
    });
    assert_eq!(finished.recv_timeout(Duration::from_secs(1)), Err(RecvTimeoutError::Timeout));
}
