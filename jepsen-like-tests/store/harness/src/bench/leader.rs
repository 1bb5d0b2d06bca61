//! Benchmarks the leader of three members: the cost of a put on each of its serial threads, and the
//! pause in writes when it is killed.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use proto::etcdserverpb::{StatusRequest, StatusResponse};
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::Bench;
use super::load::{BenchLoad, LoadClient};
use super::pair::{ClusterPair, PerServer};
use super::table::{BenchRow, Goal};
use crate::pause;
use crate::process::{Member, dial};

const PAUSE: BenchRow = BenchRow::new("pause after kill -9 of the leader", "s", Goal::Below(1.5));

const THREADS: [&str; 3] = ["engram-raft", "engram-apply", "engram-log"];
/// The rows for [`THREADS`], first with puts to the leader and then with puts to a follower.
static THREAD_ROWS: [[BenchRow; 3]; 2] = [
    [
        thread_row("put to the leader: consensus thread"),
        thread_row("put to the leader: apply thread"),
        thread_row("put to the leader: log thread"),
    ],
    [
        thread_row("put to a follower: leader's consensus thread"),
        thread_row("put to a follower: leader's apply thread"),
        thread_row("put to a follower: leader's log thread"),
    ],
];

const fn thread_row(name: &'static str) -> BenchRow {
    BenchRow::new(name, "us", Goal::Below(30.0))
}

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    let (plan, programs, folder) = (bench.plan, bench.programs, bench.folder.join("leader"));
    if bench.wants(&Vec::from_iter(THREAD_ROWS.as_flattened())) {
        let pair = ClusterPair::start(bench, &folder, 3).await?;
        measure_threads(bench, pair.engram()).await?;
    }
    if bench.wants(&[&PAUSE]) {
        // The client gives up on a put early, because etcd would hold it for seven seconds.
        let load = BenchLoad::clientv3("put", 6, 5.0, plan.few_keys());
        let load = BenchLoad { extra_args: &["--timeout=250ms"], ..load };
        let mut pauses = PerServer::default();
        // Election timeouts are random, so this row needs more rounds. Each has new clusters,
        // because a killed member of etcd does not always become ready again in time.
        for _ in 0..4 * plan.rounds.max(1) - 3 {
            let mut pair = ClusterPair::start(bench, &folder, 3).await?;
            let round = pair.alternate(1, async |members| {
                let (leader, load) = (find_leader(members).await?, load.start(programs, members)?);
                pause::pause(Duration::from_millis(500)).await;
                members[leader].kill()?;
                Ok(load.finish()?.longest_gap_us as f64 / 1e6)
            });
            pauses.extend(round.await?);
        }
        bench.add(&PAUSE, pauses);
    }
    Ok(())
}

async fn measure_threads(bench: &mut Bench<'_>, members: &[Member]) -> Result<()> {
    let leader = find_leader(members).await?;
    let load = BenchLoad::clientv3("put", 256, bench.plan.seconds, bench.plan.few_keys());
    let load = BenchLoad { client: LoadClient::Engram, ..load };
    for (rows, target) in THREAD_ROWS.iter().zip([leader, (leader + 1) % members.len()]) {
        let mut figures = [const { Vec::new() }; THREADS.len()];
        for _ in 0..bench.plan.rounds.max(1) {
            let before = thread_cpu_us(&members[leader])?;
            let puts = load.run(bench.programs, &members[target..=target])?.operations as f64;
            for (thread, after) in thread_cpu_us(&members[leader])?.into_iter().enumerate() {
                figures[thread].push((after - before[thread]) / puts);
            }
        }
        rows.iter().zip(figures).for_each(|(row, figures)| bench.add_alone(row, figures));
    }
    Ok(())
}

/// Returns the CPU time of each of [`THREADS`]. *Source*: proc_pid_stat(5), in ticks of 10 ms.
fn thread_cpu_us(member: &Member) -> Result<[f64; THREADS.len()]> {
    let pid = member.pid().context("the member is not running")?;
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let stats: Vec<_> =
        tasks.flat_map(|it| std::fs::read_to_string(it.path().join("stat"))).collect();
    Ok(THREADS.map(|name| {
        let named = stats.iter().filter_map(|stat| stat.split_once(&format!("({name}) ")));
        let ticks = named.flat_map(|(_, fields)| fields.split(' ').skip(11).take(2));
        ticks.flat_map(str::parse::<f64>).sum::<f64>() * 1e4
    }))
}

pub(super) async fn find_leader(members: &[Member]) -> Result<usize> {
    for (position, member) in members.iter().enumerate() {
        let status = status(member).await?;
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            return Ok(position);
        }
    }
    bail!("the cluster has no leader")
}

pub(super) async fn status(member: &Member) -> Result<StatusResponse> {
    let mut client = MaintenanceClient::new(dial(member.client_url()).await?);
    Ok(client.status(StatusRequest {}).await?.into_inner())
}
