//! Sizes a member's caches and buffers for the memory of its machine, container or service.

use std::path::Path;

use ::server::Tuning;
use store_rocks::RocksOptions;

/// The limit from which all caches and buffers have their full size, which is about half of it.
const FULL_SIZE_FROM_BYTES: u64 = 2 << 30;
const WATCH_BUFFER_BYTES_DEFAULT: usize = 512 << 20;
/// The largest factor by which they shrink.
const DIVISOR_MAX: u64 = 8;
/// The factor by which the caches shrink beside an API server, which has its own copy of all
/// objects.
const DIVISOR_BESIDE_API_SERVER: usize = 8;
/// The memory for which the caches of values get their default size once more. They stay small,
/// because the kernel caches the compressed files.
const BYTES_PER_CACHE_MULTIPLE: u64 = 16 << 30;
const CACHE_MULTIPLE_MAX: u64 = 16;

/// The factors by which a member's memory differs from the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemoryBudget {
    buffer_divisor: usize,
    cache_divisor: usize,
    cache_multiple: usize,
}

impl MemoryBudget {
    /// Returns the budget for the machine's memory, or the lower limit of this process's cgroup.
    pub(super) fn detect(has_api_server: bool) -> Self {
        let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let machine = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let limits = [find_limit(Path::new("/sys/fs/cgroup"), &cgroups), parse_total(&machine)];
        let limit_bytes = limits.into_iter().flatten().min();
        let budget = Self::new(limit_bytes, has_api_server);
        if budget.buffer_divisor > 1 {
            let divisor = budget.buffer_divisor;
            tracing::info!(
                limit_bytes,
                divisor,
                "reduced caches and buffers to fit the memory limit"
            );
        }
        budget
    }

    fn new(limit_bytes: Option<u64>, has_api_server: bool) -> Self {
        let divisor = limit_bytes.map_or(1, |limit| FULL_SIZE_FROM_BYTES.div_ceil(limit.max(1)));
        let buffer_divisor = usize::try_from(divisor.min(DIVISOR_MAX)).expect("it is small");
        let cache_divisor = if has_api_server { DIVISOR_BESIDE_API_SERVER } else { buffer_divisor };
        let multiple = limit_bytes.unwrap_or(0) / BYTES_PER_CACHE_MULTIPLE;
        let cache_multiple = multiple.clamp(1, CACHE_MULTIPLE_MAX) as usize;
        Self { buffer_divisor, cache_divisor, cache_multiple }
    }

    pub(super) fn rocks_options(self) -> RocksOptions {
        let mut options = RocksOptions::default();
        options.block_cache_bytes /= self.cache_divisor;
        options.block_cache_bytes *= self.cache_multiple;
        // Each flush makes a file, so the write buffer shrinks less.
        options.write_buffer_bytes /= self.buffer_divisor.div_ceil(2);
        options.open_files_max = system::file_limit::tables_max() as i32;
        options
    }

    /// Returns the tuning for this budget. A given `--watch-total-buffer-bytes` does not shrink.
    pub(super) fn tuning(self, is_watch_buffer_given: bool) -> Tuning {
        let mut tuning = Tuning::default();
        tuning.log_limits.cached_bytes_max /= self.cache_divisor.div_ceil(2);
        tuning.log_limits.unsynced_bytes_max /= self.buffer_divisor;
        if !is_watch_buffer_given {
            tuning.watch_limits.hub_queue_bytes_max =
                WATCH_BUFFER_BYTES_DEFAULT / self.buffer_divisor;
        }
        tuning
    }
}

/// Returns the machine's memory from the content of `/proc/meminfo`. That file omits the kernel's
/// share, so the size is rounded up to whole GiB.
fn parse_total(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.strip_suffix("kB")?.trim().parse().ok()?;
    kib.div_ceil(1 << 20).checked_mul(1 << 30)
}

/// Returns the lowest memory limit of a process's cgroup and its ancestors, in either version of
/// cgroups. `cgroups` is the content of `/proc/PID/cgroup`.
fn find_limit(mount: &Path, cgroups: &str) -> Option<u64> {
    let limits = cgroups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let file = if controllers.is_empty() { "memory.max" } else { "memory.limit_in_bytes" };
        // A container may see its own cgroup at the mount point, and the rest of the path not at
        // all.
        let cgroups = Path::new(path.trim_start_matches('/')).ancestors();
        let files = cgroups.map(|cgroup| mount.join(controllers).join(cgroup).join(file));
        files.filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_limit_is_the_lowest_of_a_cgroup_and_its_ancestors() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("slice/memory.max", "500\n"),
            ("slice/unit/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "700\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        assert_eq!(find_limit(mount.path(), "0::/slice/unit\n"), Some(500));
        assert_eq!(find_limit(mount.path(), "5:cpu:/a\n4:memory:/docker/a\n"), Some(700));
        assert_eq!(find_limit(mount.path(), "0::/\n"), None);
    }

    #[test]
    fn caches_and_buffers_follow_the_memory() {
        let cache = |limit| MemoryBudget::new(limit, false).rocks_options().block_cache_bytes >> 20;
        assert_eq!([None, Some(2 << 30), Some(512 << 20), Some(0)].map(cache), [64, 64, 16, 8]);
        let machine = parse_total("MemTotal:       66500000 kB\nMemFree:  1 kB\n");
        assert_eq!([machine, Some(u64::MAX)].map(cache), [256, 1024]);
        let tuning = MemoryBudget::new(Some(512 << 20), false).tuning(false);
        assert_eq!(tuning.watch_limits.hub_queue_bytes_max, 128 << 20);
    }
}
