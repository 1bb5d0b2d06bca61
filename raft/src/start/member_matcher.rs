//! Matches the initial cluster of a joining member with the members of the running cluster.
//!
//! Compat: as in etcd, a host name matches its addresses, and the messages are etcd's.
//! Invariant: names are looked up only if the URLs do not match as they are written.
//! Must not know: how a name is looked up.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use raft_proto::peer::{HelloResponse, PeerMember};
use store::MemberId;

use crate::config::{InitialMember, MemberConfig};
use crate::peer::Transport;
use crate::peer::url::PeerUrl;

/// The reason why the two lists of members differ.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberMismatch {
    #[error("member count is unequal")]
    Count,
    #[error("PeerURLs: no match found for existing member ({id:x}, [{urls}])")]
    Unmatched { id: u64, urls: String },
    #[error("member {0:?} is not in the member list")]
    OwnName(String),
}

/// The configuration of a joining member, and the addresses of the host names that were looked up.
pub(crate) struct MemberMatcher<'a> {
    config: &'a MemberConfig,
    resolved: BTreeMap<PeerUrl, Vec<PeerUrl>>,
}

impl<'a> MemberMatcher<'a> {
    /// Creates a matcher for the member lists in `responses`. Resolves the host names of all peer
    /// URLs, but only if a listed member's URLs do not literally match a configured member's.
    pub(crate) async fn new(
        config: &'a MemberConfig,
        responses: &[HelloResponse],
        transport: &dyn Transport,
    ) -> Self {
        let literal = Self { config, resolved: BTreeMap::new() };
        let is_unmatched =
            |response| matches!(literal.own_id(response), Err(MemberMismatch::Unmatched { .. }));
        if !responses.iter().any(is_unmatched) {
            return literal;
        }
        let known = responses.iter().flat_map(|it| &it.members).flat_map(|it| &it.peer_urls);
        let configured = config.initial_cluster.iter().flat_map(|member| &member.peer_urls);
        let urls: BTreeSet<_> = known.chain(configured).map(|url| PeerUrl::parse(url)).collect();
        let lookups = urls.into_iter().map(|url| async move {
            let addresses = transport.resolve(&url).await.into_iter();
            let mut forms: Vec<_> =
                addresses.map(|address| url.clone().with_address(address)).collect();
            forms.push(url.clone());
            (url, forms)
        });
        Self { config, resolved: join_all(lookups).await.into_iter().collect() }
    }

    /// Returns the id under which the cluster knows this member. Every member of the cluster must
    /// have an entry of its own in the initial cluster, and there must be no other entries.
    pub(crate) fn own_id(&self, response: &HelloResponse) -> Result<MemberId, MemberMismatch> {
        let mut entries: Vec<_> = self.config.initial_cluster.iter().collect();
        if response.members.len() != entries.len() {
            return Err(MemberMismatch::Count);
        }
        let mut own = None;
        for known in &response.members {
            let Some(position) = self.find(known, &entries) else {
                let urls = known.peer_urls.join(" ");
                return Err(MemberMismatch::Unmatched { id: known.member_id, urls });
            };
            if entries.remove(position).name == self.config.name {
                own = Some(MemberId(known.member_id));
            }
        }
        own.ok_or_else(|| MemberMismatch::OwnName(self.config.name.clone()))
    }

    /// Returns the index of the entry in `entries` that describes the member `known`. An entry with
    /// the same peer URLs is preferred to an entry whose URLs only resolve to the same addresses.
    fn find(&self, known: &PeerMember, entries: &[&InitialMember]) -> Option<usize> {
        let read = |urls: &[String]| PeerUrl::parse_all(urls.iter().map(String::as_str));
        let forms = |urls: &[String]| -> Vec<_> {
            read(urls)
                .iter()
                .map(|url| self.resolved.get(url).cloned().unwrap_or_default())
                .collect()
        };
        let is_equal = |entry: &&InitialMember| read(&entry.peer_urls) == read(&known.peer_urls);
        let is_same_host = |entry: &&InitialMember| {
            PeerUrl::have_same_endpoints(&forms(&entry.peer_urls), &forms(&known.peer_urls))
        };
        entries.iter().position(is_equal).or_else(|| entries.iter().position(is_same_host))
    }
}
