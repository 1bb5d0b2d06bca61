//! `member list | add | remove | update | promote | replace`.
//!
//! Must not know: how the members reach consensus.

pub(crate) mod names;
mod replace;
mod start_command;

pub(crate) use replace::quorum;

use clap::{Args, Subcommand};
use proto::etcdserverpb as pb;
use services::etcdserverpb::cluster_client::ClusterClient;

use super::global::Global;
use super::kv::Consistency;
use super::show::table::or_dash;
use super::show::{self, Table};
use crate::ToolError;

/// The subcommands of `member`.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberVerb {
    /// List the members.
    List(List),
    /// Add a member, and print the environment variables to start it with.
    Add(Add),
    /// Remove a member.
    Remove(MemberArg),
    /// Change a member's peer URLs.
    Update(Update),
    /// Promote a learner that has caught up to a voting member.
    Promote(MemberArg),
    /// Replace a member with a new one without risking the quorum.
    ///
    /// Adds a learner, prints the command that starts it, waits until it is in sync, promotes it
    /// and removes the old member. Each step is checked first, and rejected if it could lose the
    /// quorum. After an interruption, run the same command again to resume; --rollback removes the
    /// learner instead. A member that is down can be replaced at its own peer URLs, in which case
    /// it is removed first.
    Replace(replace::Replace),
}

/// Options of `member list`.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// `l`inearizable or `s`erializable.
    #[arg(long, value_enum, default_value = "l")]
    consistency: Consistency,
}

/// Options of `member add`.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// The new member's name.
    name: String,
    /// The new member's comma-separated peer URLs.
    #[arg(long, required = true, value_delimiter = ',')]
    peer_urls: Vec<String>,
    /// Add the member as a learner, which does not vote until it is promoted.
    #[arg(long)]
    learner: bool,
}

/// The argument of commands that take a member's ID or name.
#[derive(Debug, Args)]
pub(crate) struct MemberArg {
    /// The member's name, or its ID in hexadecimal.
    member: String,
}

/// Options of `member update`.
#[derive(Debug, Args)]
pub(crate) struct Update {
    #[command(flatten)]
    member: MemberArg,
    /// The member's new comma-separated peer URLs.
    #[arg(long, required = true, value_delimiter = ',')]
    peer_urls: Vec<String>,
}

pub(crate) async fn run(global: &Global, verb: MemberVerb) -> Result<(), ToolError> {
    if let MemberVerb::Replace(replace) = verb {
        return replace::run(global, replace).await;
    }
    let wire = global.channel().await?;
    let mut client = ClusterClient::new(wire.clone());
    let output = &global.output;
    let confirmation =
        |verb: &str, id: u64, header: Option<&pb::ResponseHeader>, preposition: &str| {
            let cluster = header.map_or(0, |header| header.cluster_id);
            format!("Member {id:16x} {verb} {preposition} cluster {cluster:16x}")
        };
    match verb {
        MemberVerb::List(list) => {
            let linearizable = list.consistency == Consistency::L;
            let response = client.member_list(pb::MemberListRequest { linearizable }).await?;
            let response = response.into_inner();
            output.show(
                &response,
                || {
                    response
                        .members
                        .iter()
                        .map(|member| line(member) + "\n")
                        .collect::<String>()
                        .into()
                },
                || table(&response.members),
            )
        }
        MemberVerb::Add(add) => self::add(global, &mut client, add).await,
        MemberVerb::Remove(MemberArg { member }) => {
            let id = names::resolve(&wire, &member).await?;
            let response = client.member_remove(pb::MemberRemoveRequest { id }).await?.into_inner();
            let header = response.header.as_ref();
            output.show_line(&response, || confirmation("removed", id, header, "from"))
        }
        MemberVerb::Update(Update { member: MemberArg { member }, peer_urls }) => {
            let id = names::resolve(&wire, &member).await?;
            let request = pb::MemberUpdateRequest { id, peer_urls };
            let response = client.member_update(request).await?.into_inner();
            let header = response.header.as_ref();
            output.show_line(&response, || confirmation("updated", id, header, "in"))
        }
        MemberVerb::Promote(MemberArg { member }) => {
            let id = names::resolve(&wire, &member).await?;
            let request = pb::MemberPromoteRequest { id };
            let response = client.member_promote(request).await?.into_inner();
            let header = response.header.as_ref();
            output.show_line(&response, || confirmation("promoted", id, header, "in"))
        }
        MemberVerb::Replace(_) => Ok(()),
    }
}

async fn add(
    global: &Global,
    client: &mut ClusterClient<crate::wire::Wire>,
    add: Add,
) -> Result<(), ToolError> {
    let request =
        pb::MemberAddRequest { peer_urls: add.peer_urls.clone(), is_learner: add.learner };
    let response = client.member_add(request).await?.into_inner();
    let added = response.member.clone().unwrap_or_default();
    let header = response.header.unwrap_or_default();
    let output = &global.output;
    output.show_line(&response, || {
        let learner = if added.is_learner { " as learner " } else { " " };
        format!("Member {:16x} added{learner}to cluster {:16x}", added.id, header.cluster_id)
    })?;
    if output.format.is_machine_readable() {
        return Ok(());
    }
    show::line(format!(
        "\nETCD_NAME=\"{}\"\nETCD_INITIAL_CLUSTER=\"{}\"\nETCD_INITIAL_ADVERTISE_PEER_URLS=\"{}\"\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        add.name,
        initial_cluster(&response.members, added.id, &add.name),
        add.peer_urls.join(",")
    ))
}

/// Returns the value of `--initial-cluster` for a joining member: the name and peer URLs of every
/// member.
fn initial_cluster(members: &[pb::Member], joining: u64, name: &str) -> String {
    let pairs = members.iter().flat_map(|member| {
        let name = if member.id == joining { name } else { &member.name };
        member.peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    pairs.collect::<Vec<_>>().join(",")
}

fn status(member: &pb::Member) -> &'static str {
    if member.name.is_empty() { "unstarted" } else { "started" }
}

fn line(member: &pb::Member) -> String {
    format!(
        "{:x}, {}, {}, {}, {}, {}",
        member.id,
        status(member),
        member.name,
        member.peer_urls.join(","),
        member.client_urls.join(","),
        member.is_learner
    )
}

fn table(members: &[pb::Member]) -> String {
    let mut table = Table::new(&["ID", "NAME", "STATUS", "ROLE", "PEER URLS", "CLIENT URLS"]);
    for member in members {
        table.row(vec![
            format!("{:x}", member.id),
            or_dash(&member.name),
            status(member).to_owned(),
            if member.is_learner { "learner" } else { "voter" }.to_owned(),
            member.peer_urls.join(","),
            or_dash(&member.client_urls.join(",")),
        ]);
    }
    table.text("no members")
}

#[cfg(test)]
mod tests {
    use super::{initial_cluster, line};
    use proto::etcdserverpb::Member;

    #[test]
    fn initial_cluster_includes_the_name_of_the_joining_member() {
        let one = Member {
            id: 1,
            name: "a".into(),
            peer_urls: vec!["http://a:1".into()],
            ..Default::default()
        };
        let new = Member {
            id: 2,
            peer_urls: vec!["http://b:1".into(), "http://c:1".into()],
            ..Default::default()
        };
        assert_eq!(line(&new), "2, unstarted, , http://b:1,http://c:1, , false");
        assert_eq!(initial_cluster(&[one, new], 2, "b"), "a=http://a:1,b=http://b:1,b=http://c:1");
    }
}
