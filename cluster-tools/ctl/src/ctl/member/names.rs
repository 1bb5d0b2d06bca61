//! Translates between the names and the IDs of members.
//!
//! Invariant: an argument that matches one member's ID and another member's name selects by ID, as
//! in etcdctl.

use proto::etcdserverpb as pb;
use services::etcdserverpb::cluster_client::ClusterClient;

use super::super::global::Global;
use super::super::show::Table;
use super::super::show::table::or_dash;
use crate::catalogue::Id;
use crate::wire::Wire;
use crate::{CalledAs, ToolError};

/// The member names for a table's trailing NAME column, or `None` if the table has no such column.
#[derive(Debug)]
pub(crate) struct MemberNames(Option<Vec<pb::Member>>);

impl MemberNames {
    /// Fetches the member names if the output is a table of `engram ctl`. On failure the names are
    /// left blank.
    pub(crate) async fn for_table(global: &Global) -> Self {
        if global.invoked_as != CalledAs::Engram || !global.output.is_table() {
            return Self(None);
        }
        let members = async { list(&global.channel().await?, false).await };
        Self(Some(members.await.unwrap_or_default()))
    }

    /// Returns a table with the given columns. NAME is added last, so that the other columns keep
    /// their positions.
    pub(crate) fn table(&self, headers: &[&'static str]) -> Table {
        let name = self.0.as_ref().map(|_| "NAME");
        Table::new(&headers.iter().copied().chain(name).collect::<Vec<_>>())
    }

    /// Returns the text of the NAME column for a member.
    pub(crate) fn cell(&self, id: u64) -> String {
        let member = self.0.iter().flatten().find(|member| member.id == id);
        or_dash(member.map_or("", |member| &member.name))
    }
}

async fn list(wire: &Wire, linearizable: bool) -> Result<Vec<pb::Member>, ToolError> {
    let mut client = ClusterClient::new(wire.clone());
    Ok(client.member_list(pb::MemberListRequest { linearizable }).await?.into_inner().members)
}

/// Returns the ID of the member with this ID or name. An unknown ID is passed on for the server to
/// reject.
///
/// *Errors*: `MemberNotFound` for an unknown name, and the errors of [`find`].
pub(crate) async fn resolve(wire: &Wire, wanted: &str) -> Result<u64, ToolError> {
    let id = u64::from_str_radix(wanted, 16).ok();
    if let Some(id) = id {
        let members = list(wire, false).await.unwrap_or_default();
        if !members.iter().any(|member| member.name == wanted && member.id != id) {
            return Ok(id);
        }
    }
    // Resolve the name with a linearizable list, because the member with that name may have been
    // replaced.
    let members = list(wire, true).await?;
    find(&members, wanted)?.map(|member| member.id).or(id).ok_or_else(|| {
        ToolError::new(Id::MemberNotFound, format!("no member has the id or name {wanted:?}"))
    })
}

/// Returns the member with this id or name.
///
/// *Errors*: `Usage` if several members have the name.
pub(super) fn find<'a>(
    members: &'a [pb::Member],
    wanted: &str,
) -> Result<Option<&'a pb::Member>, ToolError> {
    let by_id = u64::from_str_radix(wanted, 16).ok();
    let by_id = members.iter().find(|member| Some(member.id) == by_id);
    // A member that has not started has an empty name, which an unset shell variable would match.
    let named = members.iter().filter(|member| !wanted.is_empty() && member.name == wanted);
    match (by_id, named.collect::<Vec<_>>().as_slice()) {
        (Some(member), _) => Ok(Some(member)),
        (None, []) => Ok(None),
        (None, [member]) => Ok(Some(member)),
        (None, many) => {
            let text = format!("{} members are named {wanted:?}: specify the ID", many.len());
            Err(ToolError::Usage(text))
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::Member;

    use super::find;

    #[test]
    fn a_member_is_found_by_id_or_else_by_name() {
        let names = [(0xa1, "one"), (0xb2, "two"), (0xc3, "two"), (4, "a1"), (5, "db"), (6, "")];
        let members = names.map(|(id, name)| Member { id, name: name.into(), ..Member::default() });
        let found = |wanted| find(&members, wanted).map(|found| found.map(|member| member.id)).ok();
        assert_eq!(found("a1"), Some(Some(0xa1)));
        assert_eq!(found("one"), Some(Some(0xa1)));
        assert_eq!(found("db"), Some(Some(5)));
        assert_eq!(found("two"), None, "two members have that name");
        assert_eq!([found("three"), found("")], [Some(None); 2]);
    }
}
