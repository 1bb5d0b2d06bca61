//! Tests with slow network links and slow disks, in real time.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use raft::Retention;
use raft::log::{LogFile, LogFiles, LogLimits, MemoryLogFiles};
use rig::pause::{eventually, wait_until};

use crate::members::{MemberDisk, cluster_of, leader, listeners, put, start, started};
use crate::slow_link::PeerProxy;

/// Returns pseudo-random bytes, which cannot be compressed.
fn noise(bytes: usize, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..bytes).map(|_| next()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_over_a_slow_link_resumes_after_a_disconnect() {
    const LARGE: usize = 500_000;
    let retention = Retention {
        flush_bytes: 100_000,
        keep_entries: 2,
        keep_bytes: 1_000_000,
        ..Retention::default()
    };
    let disk = || MemberDisk { retention, ..MemberDisk::default() };
    let mut peer_listeners = listeners(3).await;
    let cluster = cluster_of(&peer_listeners);
    let behind = listeners(1).await.remove(0);
    // At 400 KB per second, the snapshot takes about eight seconds, at least twice the heartbeat
    // ping timeout.
    let to = behind.local_addr().expect("bound");
    let line = PeerProxy::open(peer_listeners.remove(2), to, 400_000);
    let mut members = Vec::new();
    for (number, listener) in peer_listeners.into_iter().enumerate() {
        members.push(start(number, &cluster, listener, &disk()).await);
    }
    let (leading, _) = members[leader(&members).await].clone();
    // The leader restarts a member's replication when it records the member's data mark. That would
    // interrupt the snapshot a second time.
    let founded = leading.membership_index();
    let (late, reader) = start(2, &cluster, behind, &disk()).await;
    wait_until("the data marks", async || late.membership_index() > founded).await;
    line.cut();
    let needed = leading.last_log_id().index + 1;
    for number in 0..6 {
        let value = noise(LARGE, number);
        leading.propose(put(&format!("large{number}"), value)).await.expect("accepted");
    }
    wait_until("log purge", async || leading.metrics().cut_index > needed + 1).await;

    // Keep writing, so that every new checkpoint would differ from the previous one.
    let writer = leading.clone();
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    let writes = tokio::spawn(async move {
        loop {
            writer.propose(put("small", vec![0; 100])).await.expect("accepted");
            ticks.tick().await;
        }
    });
    line.restore();
    wait_until("half of the snapshot", async || line.forwarded_bytes() > 3 * LARGE as u64).await;
    line.cut();
    line.restore();
    wait_until("a snapshot", async || reader.revision().0 > 6).await;
    writes.abort();
    let revision = members[0].1.revision();
    wait_until("the whole state", async || reader.revision() >= revision).await;
    // The data sent before the disconnect is not sent again, so the time spent on it is not wasted.
    let forwarded = line.forwarded_bytes();
    assert!(forwarded < 8 * LARGE as u64, "{forwarded} bytes for {} of data", 6 * LARGE);
    assert!(late.metrics().is_running);
}

/// A log disk that hangs on demand and records which thread accesses it.
#[derive(Debug, Default)]
struct HangingDisk {
    hangs: Mutex<bool>,
    resumed: Condvar,
    is_watched: AtomicBool,
    reads: AtomicU64,
    /// The number of file accesses by the Raft thread, which sends heartbeats, while the disk was
    /// watched.
    touched: AtomicU64,
}

impl HangingDisk {
    fn hang(&self, hangs: bool) {
        *self.hangs.lock().expect("the lock is not poisoned") = hangs;
        self.resumed.notify_all();
    }

    fn wait(&self) {
        let hangs = self.hangs.lock().expect("the lock is not poisoned");
        drop(self.resumed.wait_while(hangs, |hangs| *hangs).expect("the lock is not poisoned"));
    }

    fn touch(&self) {
        let is_raft_thread = std::thread::current().name() == Some("engram-raft");
        if is_raft_thread && self.is_watched.load(Ordering::Relaxed) {
            self.touched.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[derive(Debug)]
struct SlowFiles(MemoryLogFiles, Arc<HangingDisk>);

#[derive(Debug)]
struct SlowFile(Box<dyn LogFile>, Arc<HangingDisk>);

impl LogFiles for SlowFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn open(&self, name: &str) -> io::Result<Box<dyn LogFile>> {
        self.1.touch();
        Ok(Box::new(SlowFile(self.0.open(name)?, Arc::clone(&self.1))))
    }
    fn create(&self, name: &str, length_bytes: u64) -> io::Result<Box<dyn LogFile>> {
        Ok(Box::new(SlowFile(self.0.create(name, length_bytes)?, Arc::clone(&self.1))))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.1.touch();
        self.0.read_file(name)
    }
    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.1.touch();
        self.0.write_file(name, content)
    }
    fn describe(&self) -> String {
        self.0.describe()
    }
}

impl LogFile for SlowFile {
    fn length_bytes(&self) -> io::Result<u64> {
        self.0.length_bytes()
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.1.touch();
        self.1.reads.fetch_add(1, Ordering::Relaxed);
        self.0.read_at(buffer, offset)
    }
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }
    fn sync(&self) -> io::Result<()> {
        self.1.wait();
        self.0.sync()
    }
}

fn on_slow_disk(hanging: &Arc<HangingDisk>, log_limits: LogLimits) -> MemberDisk {
    let log_files = Arc::new(SlowFiles(MemoryLogFiles::new(), Arc::clone(hanging)));
    MemberDisk { log_files, log_limits, ..MemberDisk::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_hung_log_disk_bounds_its_memory_and_is_replaced() {
    let hanging: [Arc<HangingDisk>; 3] = Default::default();
    let limits =
        LogLimits { segment_bytes: 1 << 20, unsynced_bytes_max: 1 << 20, ..LogLimits::default() };
    let disks = hanging.each_ref().map(|hanging| on_slow_disk(hanging, limits));
    let members = started(&disks).await;
    let stuck = leader(&members).await;
    let (consensus, _) = members[stuck].clone();
    consensus.propose(put("before", vec![0; 10])).await.expect("accepted");
    let before = consensus.metrics().applied_bytes;

    hanging[stuck].hang(true);
    // The followers can commit entries that the leader's disk has not stored, but only up to a
    // limit.
    let proposals = (0..120).map(|number| {
        let consensus = consensus.clone();
        tokio::spawn(
            async move { consensus.propose(put(&number.to_string(), vec![0; 100_000])).await },
        )
    });
    let proposals: Vec<_> = proposals.collect();
    // Each linearizable read asks the followers to confirm the leadership.
    let old_leader = consensus.clone();
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let reads = tokio::spawn(async move {
        loop {
            let _failed = old_leader.read_index().await;
            ticks.tick().await;
        }
    });
    let next = eventually("another leader", async || {
        let leads = |number: &usize| members[*number].0.leadership().is_leader;
        (0..3).filter(|number| *number != stuck).find(leads)
    })
    .await;
    reads.abort();
    let taken = consensus.metrics().applied_bytes - before;
    assert!(taken < 5_000_000, "{taken} bytes wait for a disk that hangs");
    members[next].0.propose(put("after", vec![0; 10])).await.expect("the cluster serves");

    hanging[stuck].hang(false);
    for proposal in proposals {
        drop(proposal.await.expect("no panic"));
    }
    let revision = members[next].1.revision();
    wait_until("a member that caught up", async || members[stuck].1.revision() >= revision).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_heartbeat_thread_does_no_file_io() {
    let hanging: [Arc<HangingDisk>; 3] = Default::default();
    // Disable the log cache, so that entries for a lagging member are read from disk.
    let limits = LogLimits { segment_bytes: 1 << 20, cached_bytes_max: 0, ..LogLimits::default() };
    let disks = hanging.each_ref().map(|hanging| on_slow_disk(hanging, limits));
    let listeners = listeners(3).await;
    let cluster = cluster_of(&listeners);
    let mut listeners = listeners.into_iter();
    let mut members = Vec::new();
    for number in 0..2 {
        let listener = listeners.next().expect("three");
        members.push(start(number, &cluster, listener, &disks[number]).await);
        hanging[number].is_watched.store(true, Ordering::Relaxed);
    }
    let (leading, _) = members[leader(&members).await].clone();
    for number in 0..50 {
        leading.propose(put(&number.to_string(), vec![0; 10_000])).await.expect("accepted");
    }
    // The third member starts for the first time and needs the whole log.
    members.push(start(2, &cluster, listeners.next().expect("three"), &disks[2]).await);
    let revision = members[0].1.revision().max(members[1].1.revision());
    wait_until("a late member", async || members[2].1.revision() >= revision).await;
    let reads: u64 = hanging.iter().map(|hanging| hanging.reads.load(Ordering::Relaxed)).sum();
    assert!(reads >= 50, "{reads} reads: nothing was read from the disk");
    for hanging in &hanging {
        assert_eq!(hanging.touched.load(Ordering::Relaxed), 0);
    }
}
