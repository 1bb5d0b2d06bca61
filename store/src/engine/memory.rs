//! The in-memory engine. It uses persistent maps, so snapshots, flushes and checkpoints are cheap
//! clones.
//!
//! Durability is simulated: [`Memory::crash`] reverts to the last flushed state. The simulation,
//! tests and `--ephemeral` members use this engine.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use rpds::RedBlackTreeMapSync;

use super::{
    Checkpoint, CheckpointFile, CheckpointSink, Direction, Engine, EngineSnapshot, Engines,
    Operation, Space, Visitor, WriteBatch,
};
use crate::error::StorageError;

/// Returns the name of the checkpoint file for a space. Each row in the file is stored as key
/// length, key, value length, value. An empty space has no file.
fn file_name(space: Space) -> String {
    format!("{}.rows", space.name())
}

type SpaceRows = RedBlackTreeMapSync<Bytes, Bytes>;

/// A point-in-time image of all spaces. A clone is cheap and never changes.
#[derive(Clone)]
struct Image {
    spaces: [SpaceRows; Space::ALL.len()],
    bytes: u64,
}

impl Default for Image {
    fn default() -> Self {
        Self { spaces: std::array::from_fn(|_| SpaceRows::new_sync()), bytes: 0 }
    }
}

/// Faults to inject, each as a countdown of operations until the failure. Used only by the
/// simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The countdown to a failing write: 1 fails the next write, and 0 disables the fault.
    pub write: u64,
    /// The countdown to a failing flush: 1 fails the next flush, and 0 disables the fault.
    pub flush: u64,
}

/// An engine that keeps all rows in memory. Clones share the same contents.
#[derive(Clone, Default)]
pub struct Memory {
    state: Arc<Mutex<EngineState>>,
}

#[derive(Default)]
struct EngineState {
    current: Image,
    flushed: Image,
    faults: Faults,
    saves_space: bool,
}

impl Memory {
    /// Creates an empty engine.
    pub fn new() -> Self {
        Self::default()
    }

    /// Discards all unflushed writes, as a power loss would.
    pub fn crash(&self) {
        let mut state = self.lock();
        state.current = state.flushed.clone();
    }

    /// Replaces the pending injected faults.
    pub fn set_faults(&self, faults: Faults) {
        self.lock().faults = faults;
    }

    /// Returns the last value of [`Engine::set_saving_space`], which has no other effect here.
    pub fn saves_space(&self) -> bool {
        self.lock().saves_space
    }

    fn lock(&self) -> MutexGuard<'_, EngineState> {
        self.state.lock().expect("no code panics while it holds the engine's state")
    }

    fn image(&self) -> Image {
        self.lock().current.clone()
    }

    fn from_image(image: Image) -> Self {
        let state =
            EngineState { flushed: image.clone(), current: image, ..EngineState::default() };
        Self { state: Arc::new(Mutex::new(state)) }
    }
}

/// Decrements a fault countdown, and returns whether the current operation must fail.
fn is_due(operations_left: &mut u64) -> bool {
    let due = *operations_left == 1;
    *operations_left = operations_left.saturating_sub(1);
    due
}

impl Engine for Memory {
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        let mut state = self.lock();
        if is_due(&mut state.faults.write) {
            return Err(StorageError::Injected("write"));
        }
        for operation in batch.operations() {
            state.current.apply(operation);
        }
        Ok(())
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.lock().current.get(space, key))
    }

    fn multi_get(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, StorageError> {
        let image = self.image();
        Ok(keys.iter().map(|key| image.get(space, key)).collect())
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: Visitor<'_>,
    ) -> Result<(), StorageError> {
        let image = self.image();
        let mut rows = image.range(space, from, to);
        let mut next = || match direction {
            Direction::Ascending => rows.next(),
            Direction::Descending => rows.next_back(),
        };
        while let Some((key, value)) = next() {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), StorageError> {
        let mut state = self.lock();
        if is_due(&mut state.faults.flush) {
            return Err(StorageError::Injected("flush"));
        }
        state.flushed = state.current.clone();
        Ok(())
    }

    fn persisted(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.lock().flushed.get(space, key))
    }

    fn checkpoint(&self, _dir: &Path) -> Result<Box<dyn Checkpoint>, StorageError> {
        self.flush()?;
        let image = self.image();
        let contents = image.encode();
        let files = contents.iter().map(|(name, bytes)| describe_file(name, bytes)).collect();
        Ok(Box::new(MemoryCheckpoint { image, contents, files }))
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn set_saving_space(&self, saves_space: bool) {
        self.lock().saves_space = saves_space;
    }

    fn file_bytes(&self) -> u64 {
        self.lock().current.bytes
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot + '_> {
        Box::new(self.image())
    }
}

impl EngineSnapshot for Image {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(Image::get(self, space, key))
    }

    fn scan(&self, space: Space, to: &[u8], visit: Visitor<'_>) -> Result<(), StorageError> {
        let _ = self.range(space, &[], Some(to)).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

impl Image {
    fn get(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        self.spaces[space.number()].get(key).cloned()
    }

    fn range<'a>(
        &'a self,
        space: Space,
        from: &'a [u8],
        to: Option<&'a [u8]>,
    ) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Bytes)> {
        let end = to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from)));
        self.spaces[space.number()].range::<[u8], _>((Bound::Included(from), end))
    }

    fn apply(&mut self, operation: &Operation) {
        match operation {
            Operation::Put { space, key, value } => {
                self.remove(*space, key);
                self.bytes += (key.len() + value.len()) as u64;
                self.spaces[space.number()].insert_mut(key.clone(), value.clone());
            }
            Operation::Delete { space, key } => self.remove(*space, key),
            Operation::DeleteRange { space, from, to } => {
                let gone: Vec<Bytes> =
                    self.range(*space, from, Some(to)).map(|(key, _)| key.clone()).collect();
                for key in gone {
                    self.remove(*space, &key);
                }
            }
        }
    }

    fn remove(&mut self, space: Space, key: &[u8]) {
        let rows = &mut self.spaces[space.number()];
        if let Some(value) = rows.get(key) {
            self.bytes -= (key.len() + value.len()) as u64;
            rows.remove_mut(key);
        }
    }

    /// Encodes the image as checkpoint files, keyed by file name.
    fn encode(&self) -> BTreeMap<String, Bytes> {
        let mut files = BTreeMap::new();
        for space in Space::ALL {
            let mut out = BytesMut::new();
            for (key, value) in &self.spaces[space.number()] {
                out.put_u64(key.len() as u64);
                out.put_slice(key);
                out.put_u64(value.len() as u64);
                out.put_slice(value);
            }
            if !out.is_empty() {
                files.insert(file_name(space), out.freeze());
            }
        }
        files
    }

    /// Decodes an image from checkpoint files. Returns `None` if the files are malformed.
    fn decode(files: BTreeMap<String, Bytes>) -> Option<Self> {
        let mut image = Image::default();
        for (name, mut bytes) in files {
            let space = Space::ALL.into_iter().find(|space| file_name(*space) == name)?;
            while bytes.has_remaining() {
                let key = take_string(&mut bytes)?;
                let value = take_string(&mut bytes)?;
                image.apply(&Operation::Put { space, key, value });
            }
        }
        Some(image)
    }
}

fn describe_file(name: &str, bytes: &Bytes) -> CheckpointFile {
    let crc32c = crc32c::crc32c(bytes);
    CheckpointFile { name: name.to_owned(), bytes: bytes.len() as u64, crc32c }
}

fn take_string(bytes: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(bytes.try_get_u64().ok()?).ok()?;
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

struct MemoryCheckpoint {
    image: Image,
    contents: BTreeMap<String, Bytes>,
    files: Vec<CheckpointFile>,
}

impl Checkpoint for MemoryCheckpoint {
    fn files(&self) -> &[CheckpointFile] {
        &self.files
    }

    fn read(&self, name: &str, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let Some(bytes) = self.contents.get(name) else {
            return Err(StorageError::Engine(format!("the checkpoint has no file {name:?}")));
        };
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        let end = start.saturating_add(bytes_max).min(bytes.len());
        Ok(bytes.slice(start..end))
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.image.get(space, key))
    }

    fn open(&self) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(Arc::new(Memory::from_image(self.image.clone())))
    }
}

/// A member's in-memory engine generations. Clones share state, so a clone that outlives a
/// simulated process passes the engine on to the restarted process.
#[derive(Clone, Default)]
pub struct MemoryEngines {
    current: Arc<Mutex<Memory>>,
}

impl MemoryEngines {
    /// Creates the empty storage of a new member.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the engine of the current generation, so that a test can crash it or inject faults.
    pub fn current(&self) -> Memory {
        self.current.lock().expect("no code panics while it holds the pointer").clone()
    }

    /// Discards all data, as a new disk would.
    pub fn wipe(&self) {
        *self.current.lock().expect("no code panics while it holds the pointer") = Memory::new();
    }

    /// Discards all unflushed writes. The engine of the crashed process is detached, so any further
    /// writes to it have no effect on the member.
    pub fn crash(&self) {
        let mut current = self.current.lock().expect("no code panics while it holds the pointer");
        let flushed = current.lock().flushed.clone();
        *current = Memory::from_image(flushed);
    }
}

impl Engines for MemoryEngines {
    fn open_current(&self) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(Arc::new(self.current()))
    }

    fn receive(&self) -> Result<Box<dyn CheckpointSink>, StorageError> {
        Ok(Box::new(MemorySink { engines: self.clone(), received: BTreeMap::new() }))
    }
}

struct MemorySink {
    engines: MemoryEngines,
    received: BTreeMap<String, BytesMut>,
}

impl MemorySink {
    fn decode(&self, expected: &[CheckpointFile]) -> Result<Memory, StorageError> {
        let copy = |(name, bytes): (&String, &BytesMut)| (name.clone(), bytes.clone().freeze());
        let received: BTreeMap<String, Bytes> = self.received.iter().map(copy).collect();
        let mut expected = expected.to_vec();
        expected.sort_by(|one, other| one.name.cmp(&other.name));
        let matches = received.iter().map(|(name, bytes)| describe_file(name, bytes)).eq(expected);
        let image = Image::decode(received)
            .filter(|_| matches)
            .ok_or_else(|| StorageError::Received("the rows differ from the announced".into()))?;
        Ok(Memory::from_image(image))
    }
}

impl CheckpointSink for MemorySink {
    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let received = self.received.entry(name.to_owned()).or_default();
        let start = usize::try_from(offset)
            .ok()
            .filter(|start| *start <= received.len())
            .ok_or_else(|| StorageError::Received(format!("a gap before offset {offset}")))?;
        received.truncate(start);
        received.put_slice(bytes);
        Ok(())
    }

    fn discard(&mut self, name: &str) -> Result<(), StorageError> {
        self.received.remove(name);
        Ok(())
    }

    fn open(&mut self, expected: &[CheckpointFile]) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(Arc::new(self.decode(expected)?))
    }

    fn finish(
        self: Box<Self>,
        expected: &[CheckpointFile],
    ) -> Result<Arc<dyn Engine>, StorageError> {
        let memory = self.decode(expected)?;
        let mut current = self.engines.current.lock().expect("no code panics while it holds it");
        *current = memory.clone();
        Ok(Arc::new(memory))
    }
}
