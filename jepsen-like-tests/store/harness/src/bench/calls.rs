//! Benchmarks single calls in closed loops: the calls per second, and the server's CPU time per
//! call.
//!
//! Must not know: what a store holds.

use anyhow::Result;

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
    rate: BenchRow,
    cpu: BenchRow,
    /// Whether the no-op baseline server (`floor`) supports this workload.
    has_floor: bool,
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
    (clientv3 $workload:literal, $clients:literal on $connections:literal, $name:literal,
     $rate:literal, floor: $floor:literal) => {
        BenchCall {
            client: LoadClient::Clientv3,
            ..call!($workload, $clients on $connections, concat!("clientv3: ", $name), $rate, 1.0,
                floor: $floor)
        }
    };
    ($workload:literal, $clients:literal on $connections:literal, $name:expr,
     $rate:literal, $cpu:literal, floor: $floor:literal) => {
        BenchCall {
            client: LoadClient::Engram,
            extra_args: &[],
            workload: $workload,
            clients: $clients,
            connections: $connections,
            rate: BenchRow { name: $name, unit: "1/s", goal: Goal::AtLeast($rate) },
            cpu: BenchRow { name: concat!($name, ": CPU"), unit: "us", goal: Goal::AtMost($cpu) },
            has_floor: $floor,
        }
    };
}

const SINGLE_MEMBER: &[BenchCall] = &[
    call!("put", 64 on 8, "put, 64 clients", 2.0, 0.33, floor: true),
    call!("put", 256 on 16, "put, 256 clients", 2.0, 0.33, floor: true),
    call!("put", 1 on 1, "put, 1 client", 1.5, 1.0, floor: true),
    call!("cas", 64 on 8, "compare-and-swap, 64 clients", 2.0, 1.0, floor: true),
    call!("get", 64 on 8, "get, 64 clients", 1.8, 1.0, floor: true),
    call!("get", 1 on 1, "get, 1 client", 2.0, 1.0, floor: true),
    call!("renew", 1 on 1, "lease renewals, one stream", 1.0, 1.0, floor: false),
    call!(clientv3 "put", 64 on 8, "put, 64 clients", 2.5, floor: true),
    call!(clientv3 "put", 1 on 1, "put, 1 client", 1.5, floor: true),
    call!(clientv3 "cas", 64 on 8, "compare-and-swap, 64 clients", 2.0, floor: true),
    call!(clientv3 "get", 64 on 8, "get, 64 clients", 1.8, floor: true),
    call!(clientv3 "put", 64 on 8, "put of 8 kB, 64 clients", 2.5, floor: true).with(OBJECT_VALUES),
];

const THREE_MEMBERS: &[BenchCall] = &[
    call!("put", 1 on 1, "three members: put, 1 client", 1.3, 1.0, floor: false),
    call!("put", 64 on 9, "three members: put, 64 clients", 2.0, 1.0, floor: false),
    call!("get", 64 on 9, "three members: get, 64 clients", 1.5, 1.0, floor: false),
    call!(clientv3 "put", 64 on 9, "three members: put, 64 clients", 2.5, floor: false),
];

const MUTUAL_TLS: &[BenchCall] = &[
    call!(clientv3 "put", 64 on 9, "three members, mutual TLS: put", 2.5, floor: false),
    call!(clientv3 "get", 64 on 9, "three members, mutual TLS: get", 1.5, floor: false),
];

const AUTHENTICATION: &[BenchCall] = &[
    call!(clientv3 "put", 64 on 8, "authentication: put", 2.5, floor: false).with(AS_USER),
    call!(clientv3 "get", 64 on 8, "authentication: get", 1.8, floor: false).with(AS_USER),
];

/// Measures all groups. The members of a cluster share the machine, and the clients are spread over
/// them.
pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    measure_group(bench, SINGLE_MEMBER, 1, Protection::Plain).await?;
    measure_group(bench, AUTHENTICATION, 1, Protection::Authentication).await?;
    measure_group(bench, THREE_MEMBERS, 3, Protection::Plain).await?;
    measure_group(bench, MUTUAL_TLS, 3, Protection::MutualTls).await
}

async fn measure_group(
    bench: &mut Bench<'_>,
    calls: &'static [BenchCall],
    size: usize,
    protection: Protection,
) -> Result<()> {
    let wanted: Vec<_> =
        calls.iter().filter(|call| bench.wants(&[&call.rate, &call.cpu])).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let folder = bench.folder.join(format!("calls-{size}"));
    let (programs, has_tls) = (bench.programs, protection == Protection::MutualTls);
    let mut pair = ClusterPair::start_with_tls(programs, &folder, size, has_tls).await?;
    pair.fill(bench.plan.few_keys()).await?;
    if protection == Protection::Authentication {
        pair.alternate(1, async |it| security::enable_authentication(programs, &it[0])).await?;
    }
    let floor = if wanted.iter().any(|call| call.has_floor) {
        Some(floor::start(&folder).await?)
    } else {
        None
    };
    for call in wanted {
        let load = call.load(bench.plan);
        let mut floor_rates = Vec::new();
        let mut windows = PerServer::default();
        for _ in 0..bench.plan.rounds.max(1) {
            windows.extend(pair.load(1, load).await?);
            if let Some(floor) = floor.as_ref().filter(|_| call.has_floor) {
                let window = load.run(bench.programs, std::slice::from_ref(floor))?;
                floor_rates.push(window.operations_per_second);
            }
        }
        bench.add_with_floor(
            &call.rate,
            windows.map(|window| window.operations_per_second),
            floor_rates,
        );
        bench.add(&call.cpu, windows.map(|window| window.server_cpu_us_per_operation));
    }
    Ok(())
}
