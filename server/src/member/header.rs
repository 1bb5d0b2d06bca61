//! The header of every response: member, term and revision.

use proto::etcdserverpb::ResponseHeader;
use store::Revision;

use super::Member;

impl Member {
    /// Returns a response header with the given revision, or with the current revision if it is 0.
    /// *Source*: etcd.
    pub(crate) fn header_at(&self, revision: Revision) -> ResponseHeader {
        let revision = match revision {
            Revision(0) => self.reader().revision(),
            revision => revision,
        };
        ResponseHeader { revision: revision.0, ..self.header_without_revision() }
    }

    /// Returns a response header with the current revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(Revision(0))
    }

    /// Returns a response header with revision 0. Compat: etcd omits the revision from responses to
    /// membership requests.
    pub(crate) fn header_without_revision(&self) -> ResponseHeader {
        let ids = self.ids();
        ResponseHeader {
            cluster_id: ids.cluster_id,
            member_id: ids.member_id,
            revision: 0,
            raft_term: self.consensus().term(),
        }
    }

    /// Adds the cluster ID, member ID and term to a header that has only a revision.
    pub(crate) fn fill_header(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.header_at(Revision(revision)));
    }
}
