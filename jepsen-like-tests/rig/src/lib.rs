//! The test rig. It finds the programs that tests run, starts members and clusters, issues
//! certificates, waits for conditions, delays or cuts links, and prints the summary of a suite.
//!
//! Invariants: only this crate reads `ENGRAM_BIN`, `ENGRAM_PEERS` and `ENGRAM_CACHE` for the suites
//! and tests; ports are free when they are allocated.
//!
//! Must not know: Engram's messages, or any of its crates outside `platform/`.

#[cfg(feature = "servers")]
pub mod campaign;
#[cfg(feature = "servers")]
pub mod certificates;
pub mod generated;
#[cfg(feature = "servers")]
pub mod link;
#[cfg(feature = "servers")]
pub mod member;
#[cfg(feature = "servers")]
pub mod partitions;
#[cfg(feature = "servers")]
pub mod pause;
mod ports;
#[cfg(feature = "servers")]
mod process;
#[cfg(feature = "servers")]
pub mod server;
#[cfg(feature = "servers")]
pub mod sockets;
#[cfg(feature = "servers")]
pub mod transcript;
#[cfg(feature = "servers")]
pub mod x509;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

pub use ports::{free_port_with, free_ports};
#[cfg(feature = "servers")]
pub use process::{Process, find_panic, tail, with_this_thread};

/// Returns the cache directory for downloaded and built programs: `ENGRAM_CACHE`, or else
/// `~/.cache/engram`.
///
/// *Errors*: neither `ENGRAM_CACHE` nor `HOME` is set.
pub fn cache() -> Result<PathBuf> {
    cache_by(&|name| std::env::var_os(name))
}

/// Returns the directory of the third-party programs: `ENGRAM_PEERS`, or else a directory in the
/// cache.
///
/// *Errors*: as [`cache`].
pub fn peers() -> Result<PathBuf> {
    peers_by(&|name| std::env::var_os(name))
}

/// Like [`peers`], but reads the environment through `variable`.
pub fn peers_by(variable: &dyn Fn(&str) -> Option<OsString>) -> Result<PathBuf> {
    match variable("ENGRAM_PEERS") {
        Some(peers) => Ok(peers.into()),
        None => Ok(cache_by(variable)?.join("peers/bin")),
    }
}

fn cache_by(variable: &dyn Fn(&str) -> Option<OsString>) -> Result<PathBuf> {
    if let Some(cache) = variable("ENGRAM_CACHE") {
        return Ok(cache.into());
    }
    let home = variable("HOME").context("neither ENGRAM_CACHE nor HOME is set")?;
    Ok(Path::new(&home).join(".cache/engram"))
}

/// Returns the folder of the third-party programs, for a test that runs the `wanted` ones.
///
/// The test must be marked `#[ignore = "needs …"]`, with the names that `make fetch` uses.
///
/// # Panics
/// If a program is missing. The message names the command that fetches it.
#[must_use]
#[track_caller]
pub fn peers_with(wanted: &[&str]) -> PathBuf {
    required(peers().and_then(|peers| all_there(&peers, wanted).map(|()| peers)))
}

/// Returns the path of the pinned kubectl, for a test that is marked `#[ignore = "needs kubectl"]`.
///
/// # Panics
/// If kubectl is missing, like [`peers_with`].
#[must_use]
#[track_caller]
pub fn kubectl() -> PathBuf {
    peers_with(&["kubectl"]).join("kubectl")
}

/// Returns a folder in Go's module cache, such as `k8s.io/api@v0.37.0/testdata`, for a test that is
/// marked `#[ignore = "needs cel-tests"]`.
///
/// # Panics
/// If the folder is missing, like [`peers_with`].
#[must_use]
#[track_caller]
pub fn go_module(path: &str) -> PathBuf {
    required(go_module_by(path, &|name| std::env::var_os(name)))
}

fn go_module_by(path: &str, variable: &dyn Fn(&str) -> Option<OsString>) -> Result<PathBuf> {
    let folder = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let cache = folder("GOMODCACHE")
        .or_else(|| Some(std::env::split_paths(&folder("GOPATH")?).next()?.join("pkg/mod")))
        .or_else(|| Some(folder("HOME")?.join("go/pkg/mod")));
    let module = cache.context("none of GOMODCACHE, GOPATH and HOME is set")?.join(path);
    if !module.is_dir() {
        bail!("{} is missing: run `make fetch WHAT=cel-tests`", module.display());
    }
    Ok(module)
}

#[track_caller]
fn required(found: Result<PathBuf>) -> PathBuf {
    match found {
        Ok(path) => path,
        Err(missing) => panic!("{missing:#}"),
    }
}

/// Reports a case that a suite leaves out, in the form that `make test` reads.
///
/// The suite must not count the case as passed.
pub fn not_run(case: &str, reason: &str) {
    println!("NOT RUN: {case}: {reason}");
}

/// Lets this process open as many files as the system allows; returns how many that is.
pub fn raise_file_limit() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If the limit cannot be raised, use the current limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn all_there(peers: &Path, wanted: &[&str]) -> Result<()> {
    for name in wanted {
        let path = peers.join(name);
        let what = match *name {
            "etcd" | "etcdctl" | "etcdutl" => "etcd",
            "kubectl" => "kubectl",
            _ => "kubernetes",
        };
        if !path.is_file() {
            bail!("{} is missing: run `make fetch WHAT={what}`", path.display());
        }
    }
    Ok(())
}

/// The locations of the programs that a run uses.
#[derive(Debug, Clone)]
pub struct Programs {
    /// Engram's binary: `ENGRAM_BIN`, else `bin/engram`; absolute.
    pub engram: PathBuf,
    /// The directory of the third-party programs: `ENGRAM_PEERS`, or else a directory in the cache.
    pub peers: PathBuf,
}

impl Programs {
    /// Locates Engram and etcd.
    ///
    /// *Errors*: either is missing; the message names the command that provides it.
    pub fn find() -> Result<Self> {
        let programs = Self::with_peers(&["etcd"])?;
        if !programs.engram.is_file() {
            bail!("{} is missing: run `make build`", programs.engram.display());
        }
        Ok(programs)
    }

    /// Locates the wanted third-party programs. Engram is checked only when it is started, because
    /// not every run needs it.
    ///
    /// *Errors*: as [`Programs::find`].
    pub fn with_peers(wanted: &[&str]) -> Result<Self> {
        let engram = std::env::var_os("ENGRAM_BIN")
            .map_or_else(|| PathBuf::from("bin/engram"), PathBuf::from);
        let peers = peers()?;
        all_there(&peers, wanted)?;
        Ok(Self { engram: std::path::absolute(engram)?, peers })
    }

    /// Returns the path of a third-party program.
    #[must_use]
    pub fn peer(&self, name: &str) -> PathBuf {
        self.peers.join(name)
    }
}

/// Prints a suite's summary line, in the form that `make test` reads.
///
/// *Errors*: a check failed; the message includes the command that repeats the run.
pub fn finish(suite: &str, passed: u64, failed: u64, again: &str) -> Result<()> {
    anyhow::ensure!(passed + failed > 0, "{suite} checked nothing; again: {again}");
    println!("suite {suite}: {passed} passed, {failed} failed");
    if failed > 0 {
        bail!("{failed} of {} failed; again: {again}", passed + failed);
    }
    Ok(())
}

/// Whether a text fits a pattern in which `*` stands for anything.
#[must_use]
pub fn glob(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = text.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let mut parts: Vec<_> = parts.collect();
    let Some(last) = parts.pop() else { return rest.is_empty() };
    for part in parts {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_party_program_directory_follows_the_environment() {
        type Case = (&'static [(&'static str, &'static str)], &'static str);
        let table: [Case; 3] = [
            (&[("HOME", "/h")], "/h/.cache/engram/peers/bin"),
            (&[("HOME", "/h"), ("ENGRAM_CACHE", "/c")], "/c/peers/bin"),
            (&[("HOME", "/h"), ("ENGRAM_CACHE", "/c"), ("ENGRAM_PEERS", "/p")], "/p"),
        ];
        for (set, folder) in table {
            let variable = |name: &str| {
                set.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value))
            };
            assert_eq!(peers_by(&variable).expect("found"), Path::new(folder), "{set:?}");
        }
        assert!(peers_by(&|_| None).is_err());
    }

    #[test]
    fn the_error_for_a_missing_program_names_the_command_that_fetches_it() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("etcd"), "").expect("written");
        all_there(folder.path(), &["etcd"]).expect("it is there");
        for (name, what) in
            [("etcdctl", "etcd"), ("kubectl", "kubectl"), ("kube-apiserver", "kubernetes")]
        {
            let command = format!("`make fetch WHAT={what}`");
            let missing = all_there(folder.path(), &["etcd", name]).expect_err("it is not there");
            assert!(missing.to_string().ends_with(&command), "{missing}");
        }
    }

    #[test]
    fn a_go_module_is_found_where_go_stores_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let module = folder.path().join("go/pkg/mod/example.com/m@v1.0.0");
        std::fs::create_dir_all(&module).expect("created");
        for (key, value) in [("HOME", ""), ("GOPATH", "go"), ("GOMODCACHE", "go/pkg/mod")] {
            let variable = |name: &str| (name == key).then(|| folder.path().join(value).into());
            assert_eq!(go_module_by("example.com/m@v1.0.0", &variable).expect(key), module);
            let missing = go_module_by("example.com/m@v2.0.0", &variable).expect_err(key);
            assert!(missing.to_string().ends_with("`make fetch WHAT=cel-tests`"), "{missing}");
        }
    }

    #[test]
    fn failed_suite_reports_its_failure_count_and_rerun_command() {
        finish("short", 3, 0, "x").expect("nothing failed");
        let failed = finish("short", 3, 2, "engram-harness x --seed 1").expect_err("two failed");
        assert_eq!(failed.to_string(), "2 of 5 failed; again: engram-harness x --seed 1");
    }

    #[test]
    fn glob_star_matches_any_text() {
        assert!(glob("*", "") && glob("a*c", "abc") && glob("*.spec*", "$.spec.x"));
        assert!(glob("abc", "abc") && !glob("abc", "abcd") && !glob("a*c", "abd"));
    }
}
