//! Runs the conformance suite on the in-memory engine, and tests its fault injection.

use std::path::PathBuf;
use std::sync::Arc;

use store::StorageError;
use store::engine::conformance::EngineUnderTest;
use store::engine::{Engine, Engines, Faults, Memory, MemoryEngines, Space, WriteBatch};

#[derive(Default)]
struct MemoryMember {
    engines: MemoryEngines,
}

impl EngineUnderTest for MemoryMember {
    fn engines(&self) -> &dyn Engines {
        &self.engines
    }

    fn checkpoint_path(&self) -> PathBuf {
        PathBuf::new()
    }

    fn crash(&mut self, engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
        drop(engine);
        self.engines.crash();
        self.engines.open_current().expect("opens")
    }

    fn loses_all_unflushed(&self) -> bool {
        true
    }
}

store::engine_conformance!(MemoryMember::default());

fn row(value: &'static str) -> WriteBatch {
    let mut batch = WriteBatch::new();
    batch.put(Space::Meta, "key", value);
    batch
}

#[test]
fn injected_write_fault_fails_only_the_chosen_write() {
    let engine = Memory::new();
    engine.set_faults(Faults { write: 2, flush: 0 });
    engine.write(row("1")).expect("the first passes");
    assert!(matches!(engine.write(row("2")), Err(StorageError::Injected("write"))));
    assert_eq!(engine.get(Space::Meta, b"key").expect("reads").as_deref(), Some(&b"1"[..]));
    engine.write(row("3")).expect("the third passes");
}

#[test]
fn crash_after_a_failed_flush_reverts_to_the_previous_flush() {
    let engine = Memory::new();
    engine.write(row("1")).expect("writes");
    engine.flush().expect("flushes");
    engine.write(row("2")).expect("writes");
    engine.set_faults(Faults { write: 0, flush: 1 });
    assert!(engine.flush().is_err());
    engine.crash();
    assert_eq!(engine.get(Space::Meta, b"key").expect("reads").as_deref(), Some(&b"1"[..]));
}

#[test]
fn writes_to_a_crashed_engine_do_not_reach_the_reopened_engine() {
    let engines = MemoryEngines::new();
    let lost = engines.open_current().expect("opens");
    engines.crash();
    lost.write(row("late")).expect("writes");
    lost.flush().expect("flushes");
    let engine = engines.open_current().expect("opens");
    assert_eq!(engine.get(Space::Meta, b"key").expect("reads"), None);
}
