//! API aggregation: extension servers are other API servers that serve a group version behind this
//! server.
//!
//! The [`Aggregator`] holds the table of extension servers. An [`ExtensionServer`] is the client
//! for one such server, and `discovery` and `open_api` read the documents that it publishes.
//! `priorities` orders all groups.
//!
//! Invariant: only requests for an extension server's own group version wait for that server.
//! Discovery and OpenAPI are served from data fetched in the background.
//!
//! Must not know: the objects that register the servers; how requests are handled.

mod discovery;
pub(crate) mod open_api;
pub(crate) mod priorities;
mod server;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use credentials::reload::Reloading;
use rustls::sign::CertifiedKey;
use schema::Value;

use self::open_api::ExtensionOpenApi;
use self::priorities::Priorities;
pub(crate) use self::server::ExtensionServer;
use api_base::access::path::{self, Path};
use api_base::metrics::{Family, MetricFamily};

/// A group version served by an extension server, with that server's last known state.
#[derive(Debug, Clone)]
pub(crate) struct Extension {
    pub(crate) server: Arc<ExtensionServer>,
    pub(crate) priorities: Priorities,
    pub(crate) findings: Arc<ExtensionFindings>,
}

/// The result of the most recent check of an extension server.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ExtensionFindings {
    pub(crate) is_available: bool,
    /// The server's resources in aggregated discovery format. `None` while they cannot be fetched.
    pub(crate) resources: Option<Value>,
    pub(crate) open_api: Arc<ExtensionOpenApi>,
}

/// A snapshot of all extensions, keyed by `VERSION.GROUP`.
pub(crate) type Extensions = BTreeMap<String, Extension>;

/// The table of extension servers, and the settings for proxying requests to them.
#[derive(Debug, Default)]
pub(crate) struct Aggregator {
    extensions: ArcSwap<Extensions>,
    /// The client certificate with which this server authenticates to extension servers.
    pub(crate) identity: Option<Arc<Reloading<CertifiedKey>>>,
    /// Whether redirects from extension servers are forwarded to clients.
    pub(crate) forwards_redirects: bool,
}

impl Aggregator {
    pub(crate) fn new(
        identity: Option<Arc<Reloading<CertifiedKey>>>,
        forwards_redirects: bool,
    ) -> Self {
        Self { extensions: ArcSwap::default(), identity, forwards_redirects }
    }

    /// Returns the table of extensions. The same `Arc` is returned until the table changes.
    pub(crate) fn extensions(&self) -> Arc<Extensions> {
        self.extensions.load_full()
    }

    /// Returns the extension that serves a path, or `None` if this server handles the path itself.
    pub(crate) fn route(&self, path: &Path) -> Option<Extension> {
        let extensions = self.extensions.load();
        let (group, version) = match path {
            Path::Resource(path) => (path.group.as_str(), path.version.as_str()),
            Path::Page(page) => match path::segments_of(page)[..] {
                ["apis", group, version] | ["openapi", "v3", "apis", group, version] => {
                    (group, version)
                }
                _ => return None,
            },
        };
        let serves = |it: &&Extension| it.server.group == group && it.server.version == version;
        extensions.values().find(serves).cloned()
    }

    /// Adds, replaces or removes an extension.
    pub(crate) fn set(&self, name: &str, extension: Option<&Extension>) {
        self.extensions.rcu(|old| {
            let mut new = Extensions::clone(old);
            new.remove(name);
            new.extend(extension.map(|it| (name.to_owned(), it.clone())));
            new
        });
    }

    /// Records the result of checking an extension server, unless that server has since been
    /// replaced.
    pub(crate) fn report(&self, server: &Arc<ExtensionServer>, findings: &ExtensionFindings) {
        self.extensions.rcu(|old| {
            let mut new = Extensions::clone(old);
            match new.values_mut().find(|it| Arc::ptr_eq(&it.server, server)) {
                Some(it) if *it.findings != *findings => it.findings = Arc::new(findings.clone()),
                _ => return Arc::clone(old),
            }
            Arc::new(new)
        });
    }

    /// Returns the aggregator's section of `/metrics`. `local` names the APIServices that this
    /// server serves itself, which are always available.
    pub(crate) fn metrics(&self, local: impl Iterator<Item = String>) -> MetricFamily {
        let help = "1 while an extension server is down.";
        let unavailable = Family::gauge("aggregator_unavailable_apiservice", help, ["name"]);
        local.for_each(|name| unavailable.series([&name]).set(0));
        for (name, extension) in self.extensions().iter() {
            unavailable.series([name]).set((!extension.findings.is_available).into());
        }
        unavailable.collect()
    }
}
