//! Measures the CPU time and memory that an API server spends on one request.
//!
//! Invariant: the figures come from the kernel's accounting for the server's process, so other
//! programs on the machine hardly change them. Must not know: which figures are acceptable.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use super::cases::CostCase;
use crate::diff::steps::JSON;
use crate::fields::request::{self, JsonRequest, ObjectName};
use crate::pause;
use crate::process::Programs;
use crate::sides::{Api, Side, Store};

const NAMESPACE: &str = "cost";
/// `/proc` counts CPU time in hundredths of a second on every architecture.
const TICK_MS: u64 = 10;
/// The server counts as idle when its CPU time stays the same for this long.
const IDLE_INTERVAL: Duration = Duration::from_millis(30);
const IDLE_CHECKS_MAX: usize = 300;

/// The CPU time and memory that a request used, or a limit on them.
#[derive(Clone, Copy, Default)]
pub(super) struct RequestCost {
    pub(super) cpu_ms: u64,
    /// How far the resident memory rose above that of the newly started server.
    pub(super) memory_mib: u64,
}

impl std::fmt::Display for RequestCost {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} ms and {} MiB", self.cpu_ms, self.memory_mib)
    }
}

/// An API server under measurement, with its own store.
pub(super) struct MeasuredServer {
    side: Side,
    idle_mib: u64,
    objects: u32,
    _folder: TempDir,
}

impl MeasuredServer {
    pub(super) async fn start(programs: &Programs, api: Api) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let store = if api == Api::Upstream { Store::Etcd } else { Store::Engram };
        // The address is only advertised, never dialed. Without this flag, the suite would need a
        // machine with a network.
        let flags = ["--advertise-address=192.0.2.1"];
        let side = Side::start(programs, folder.path(), "server", api, store, &flags).await?;
        request::create_fixtures(&side.client).await?;
        request::create_namespace(&side.client, NAMESPACE).await?;
        let mut server = Self { side, idle_mib: 0, objects: 0, _folder: folder };
        server.wait_until_idle().await?;
        server.idle_mib = server.memory_mib("VmRSS:")?;
        Ok(server)
    }

    /// Sends a case with `count` items and returns its cost and status code.
    ///
    /// There is no status if the request was abandoned because `is_done` held for its cost. The
    /// server is then still busy, and must be replaced.
    pub(super) async fn measure(
        &mut self,
        case: &CostCase<'_>,
        count: usize,
        is_done: impl Fn(RequestCost) -> bool,
    ) -> Result<(RequestCost, Option<u16>)> {
        self.objects += 1;
        let name = ObjectName::new(NAMESPACE, self.objects);
        let existing = self.create_existing(case, count, &name).await?;
        let request = case.request(count, existing.as_deref().unwrap_or_default(), &name)?;
        let cpu_before_ms = self.wait_until_idle().await?;
        // Writing 5 to `clear_refs` resets the peak resident memory.
        std::fs::write(self.proc_file("clear_refs"), "5")?;
        let cost = || -> Result<RequestCost> {
            let memory_mib = self.memory_mib("VmHWM:")?.saturating_sub(self.idle_mib);
            Ok(RequestCost { cpu_ms: self.cpu_ms()? - cpu_before_ms, memory_mib })
        };
        let headers = [("Content-Type", request.content_type), ("Accept", JSON)];
        let client = self.side.client.another();
        let mut response =
            std::pin::pin!(client.send(request.method, &request.path, &headers, request.body));
        let status = loop {
            if let Ok(response) = tokio::time::timeout(pause::POLL, &mut response).await {
                break response?.status;
            }
            let cost = cost()?;
            if is_done(cost) {
                return Ok((cost, None));
            }
        };
        let cost = cost()?;
        if let Some(path) = existing {
            JsonRequest::delete(&path).send(&self.side.client).await?;
        }
        Ok((cost, Some(status.as_u16())))
    }

    /// Returns how much memory the server has kept from earlier requests.
    pub(super) fn retained_mib(&self) -> Result<u64> {
        Ok(self.memory_mib("VmRSS:")?.saturating_sub(self.idle_mib))
    }

    /// Creates the object that a patch or a subresource needs, and returns its path.
    async fn create_existing(
        &self,
        case: &CostCase<'_>,
        count: usize,
        name: &ObjectName,
    ) -> Result<Option<String>> {
        let target = case.paths[0].target;
        if target.subresource.is_empty() && !case.form.is_patch() {
            return Ok(None);
        }
        // Give a patch a long list to merge with, if the server can store one. The list is shorter
        // than in the request, because the store's size limit is half that of a request and
        // `managedFields` repeats each key.
        let long = (target.subresource.is_empty() && case.form.is_patch()).then_some(count / 30);
        let examples = long.into_iter().chain([0]).map(|count| case.existing_object(count, name));
        // Some examples are not valid, for instance because a feature gate forbids their field.
        let mut smallest = target.smallest_body();
        name.substitute(&mut smallest);
        for object in examples.chain([smallest]) {
            let parent = target.create_parent(&object, name);
            let create = parent.unwrap_or_else(|| target.write(object, "", name));
            if create.send(&self.side.client).await?.status.is_success() {
                let name = create.body["metadata"]["name"].as_str().unwrap_or_default();
                return Ok(Some(format!("{}/{name}", create.path)));
            }
        }
        bail!("the server rejects the smallest {}", target.name())
    }

    /// Waits until the server has finished its background work, and returns its CPU time.
    async fn wait_until_idle(&self) -> Result<u64> {
        for _ in 0..IDLE_CHECKS_MAX {
            let before_ms = self.cpu_ms()?;
            pause::pause(IDLE_INTERVAL).await;
            if self.cpu_ms()? == before_ms {
                return Ok(before_ms);
            }
        }
        bail!("the server stays busy without a request")
    }

    fn cpu_ms(&self) -> Result<u64> {
        let stat = std::fs::read_to_string(self.proc_file("stat"))?;
        // User and system time are the 12th and 13th value after the program's name.
        let values = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        let ticks = values.skip(11).take(2).map(str::parse::<u64>).sum::<Result<u64, _>>()?;
        Ok(ticks * TICK_MS)
    }

    fn memory_mib(&self, key: &str) -> Result<u64> {
        let status = std::fs::read_to_string(self.proc_file("status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix(key));
        let line = line.with_context(|| format!("the server has exited: {}", self.side.logs()))?;
        Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? / 1024)
    }

    fn proc_file(&self, name: &str) -> String {
        let server = self.side.processes.last().expect("a side has an API server");
        format!("/proc/{}/{name}", server.pid())
    }
}
