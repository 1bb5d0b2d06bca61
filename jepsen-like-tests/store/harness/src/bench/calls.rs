//! Benchmarks single calls in closed loops: the calls per second, and the server's CPU time per
//! call.
//!
//! Must not know: what a store holds.

use anyhow::Result;

use super::conditions::Conditions;
use super::leader::find_leader;
use super::load::{BenchLoad, LoadClient, OBJECT_VALUES};
use super::pair::{ClusterPair, PerServer};
use super::security::{self, AS_USER};
use super::table::{BenchRow, Goal};
use super::{Bench, BenchPlan, floor};

/// One workload and its two result rows, for throughput and for CPU time.
struct BenchCall {
    client: LoadClient,
    extra_args: &'static [&'static str],
    workload: &'static str,
    clients: usize,
    connections: usize,
    rate_name: &'static str,
    cpu_name: &'static str,
    /// The goal without added delays, as a multiple of etcd's rate.
    rate_goal: f64,
}

/// The protection of the clusters in a group of benchmarks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protection {
    Plain,
    MutualTls,
    Authentication,
}

impl BenchCall {
    const fn with(self, extra_args: &'static [&'static str]) -> Self {
        Self { extra_args, ..self }
    }

    /// Returns the row of the rate. Only writes are also measured with slow syncs.
    fn rate_row(&self) -> BenchRow {
        let row = BenchRow::new(self.rate_name, "1/s", Goal::AtLeast(self.rate_goal));
        match (self.workload, self.clients) {
            ("put", 64) => row.slow(Goal::AtLeast(1.5)),
            ("put" | "cas", _) => row.slow(Goal::AtLeast(1.0)),
            _ => row,
        }
    }

    /// Returns the row of the server's CPU time, if the client reports that time.
    fn cpu_row(&self) -> Option<BenchRow> {
        let goal = Goal::AtMost(if self.workload == "put" { 0.33 } else { 1.0 });
        (self.client != LoadClient::Benchmark).then(|| BenchRow::new(self.cpu_name, "us", goal))
    }

    fn is_wanted(&self, bench: &Bench<'_>) -> bool {
        bench.wants(&[&self.rate_row()]) || self.cpu_row().is_some_and(|row| bench.wants(&[&row]))
    }

    fn load(&self, plan: &BenchPlan) -> BenchLoad {
        BenchLoad {
            workload: self.workload,
            clients: self.clients,
            connections: self.connections,
            seconds: plan.seconds,
            warms_up: true,
            keys: plan.few_keys(),
            extra_args: self.extra_args,
            client: self.client,
        }
    }
}

macro_rules! call {
    ($client:ident $workload:literal, $clients:literal on $connections:literal, $name:literal,
     $rate:literal) => {
        BenchCall {
            client: LoadClient::$client,
            extra_args: &[],
            workload: $workload,
            clients: $clients,
            connections: $connections,
            rate_name: $name,
            cpu_name: concat!($name, ": CPU"),
            rate_goal: $rate,
        }
    };
}

const SINGLE_MEMBER: &[BenchCall] = &[
    call!(Engram "put", 1 on 1, "put, 1 client", 1.0),
    call!(Engram "put", 16 on 8, "put, 16 clients", 1.0),
    call!(Engram "put", 64 on 8, "put, 64 clients", 2.0),
    call!(Engram "put", 256 on 16, "put, 256 clients", 2.0),
    call!(Benchmark "put", 1 on 1, "benchmark: put, 1 client", 1.0),
    call!(Benchmark "put", 16 on 8, "benchmark: put, 16 clients", 1.0),
    call!(Benchmark "put", 64 on 8, "benchmark: put, 64 clients", 1.0),
    call!(Benchmark "put", 256 on 16, "benchmark: put, 256 clients", 1.0),
    call!(Engram "cas", 64 on 8, "compare-and-swap, 64 clients", 2.0),
    call!(Engram "get", 64 on 8, "get, 64 clients", 1.8),
    call!(Engram "get", 1 on 1, "get, 1 client", 2.0),
    call!(Engram "renew", 1 on 1, "lease renewals, one stream", 1.0),
    call!(Clientv3 "put", 64 on 8, "clientv3: put, 64 clients", 1.0),
    call!(Clientv3 "put", 1 on 1, "clientv3: put, 1 client", 1.0),
    call!(Clientv3 "cas", 64 on 8, "clientv3: compare-and-swap, 64 clients", 2.0),
    call!(Clientv3 "get", 64 on 8, "clientv3: get, 64 clients", 1.8),
    call!(Clientv3 "put", 64 on 8, "clientv3: put of 8 kB, 64 clients", 1.0).with(OBJECT_VALUES),
];

const THREE_MEMBERS: &[BenchCall] = &[
    call!(Engram "put", 1 on 1, "three members: put, 1 client", 1.0),
    call!(Engram "put", 16 on 9, "three members: put, 16 clients", 1.0),
    call!(Engram "put", 64 on 9, "three members: put, 64 clients", 2.0),
    call!(Engram "put", 256 on 18, "three members: put, 256 clients", 1.0),
    call!(Benchmark "put", 1 on 1, "benchmark: three members: put, 1 client", 1.0),
    call!(Benchmark "put", 16 on 9, "benchmark: three members: put, 16 clients", 1.0),
    call!(Benchmark "put", 64 on 9, "benchmark: three members: put, 64 clients", 1.0),
    call!(Benchmark "put", 256 on 18, "benchmark: three members: put, 256 clients", 1.0),
    call!(Engram "get", 64 on 9, "three members: get, 64 clients", 1.5),
    call!(Clientv3 "put", 64 on 9, "clientv3: three members: put, 64 clients", 1.0),
];

const MUTUAL_TLS: &[BenchCall] = &[
    call!(Clientv3 "put", 64 on 9, "clientv3: three members, mutual TLS: put", 1.0),
    call!(Clientv3 "get", 64 on 9, "clientv3: three members, mutual TLS: get", 1.5),
];

const AUTHENTICATION: &[BenchCall] = &[
    call!(Clientv3 "put", 64 on 8, "clientv3: authentication: put", 1.0).with(AS_USER),
    call!(Clientv3 "get", 64 on 8, "clientv3: authentication: get", 1.8).with(AS_USER),
];

pub(super) async fn measure_single_member(bench: &mut Bench<'_>) -> Result<()> {
    measure_group(bench, SINGLE_MEMBER, 1, Protection::Plain).await?;
    measure_group(bench, AUTHENTICATION, 1, Protection::Authentication).await
}

/// Measures clusters whose members share the machine. The clients are spread over the members.
pub(super) async fn measure_three_members(bench: &mut Bench<'_>) -> Result<()> {
    measure_group(bench, THREE_MEMBERS, 3, Protection::Plain).await?;
    measure_group(bench, MUTUAL_TLS, 3, Protection::MutualTls).await
}

async fn measure_group(
    bench: &mut Bench<'_>,
    calls: &'static [BenchCall],
    size: usize,
    protection: Protection,
) -> Result<()> {
    let wanted: Vec<_> = calls.iter().filter(|call| call.is_wanted(bench)).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let folder = bench.folder.join(format!("calls-{size}"));
    let (programs, has_tls) = (bench.programs, protection == Protection::MutualTls);
    let mut pair = ClusterPair::start_with_tls(bench, &folder, size, has_tls).await?;
    // With slow syncs, fewer clients would take long to fill the store.
    pair.load(1, BenchLoad { clients: 256, ..BenchLoad::fill(bench.plan.few_keys()) }).await?;
    // A single client uses the first member, which must have the same role in both clusters.
    pair.alternate(1, async |members| {
        members.swap(0, find_leader(members).await?);
        Ok(())
    })
    .await?;
    if protection == Protection::Authentication {
        pair.alternate(1, async |it| security::enable_authentication(programs, &it[0])).await?;
    }
    // The empty server has no peers, users, disk or leases.
    let has_floor =
        size == 1 && protection == Protection::Plain && bench.conditions == Conditions::Native;
    let floor = if has_floor { Some(floor::start(&folder).await?) } else { None };
    for call in wanted {
        let load = call.load(bench.plan);
        let mut floor_rates = Vec::new();
        let mut windows = PerServer::default();
        for _ in 0..bench.plan.rounds.max(1) {
            windows.extend(pair.load(1, load).await?);
            if let Some(floor) = floor.as_ref().filter(|_| call.workload != "renew") {
                let window = load.run(bench.programs, std::slice::from_ref(floor))?;
                floor_rates.push(window.operations_per_second);
            }
        }
        bench.add_with_floor(
            &call.rate_row(),
            windows.map(|window| window.operations_per_second),
            floor_rates,
        );
        if let Some(row) = call.cpu_row() {
            bench.add(&row, windows.map(|window| window.server_cpu_us_per_operation));
        }
    }
    Ok(())
}
