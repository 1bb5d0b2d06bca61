//! `engram cluster status`: the state of the cluster, as a table or as JSON.

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use controllers::joining::{ClusterApi, JoinError};
use serde::Serialize;
use system::help;
use tokio::time::timeout;

use super::advice;
use super::server_status::ServerStatus;
use super::survey::{Contact, Survey, open_api};
use crate::folder::LocalServer;
use crate::management::CONNECT_TIMEOUT;
use crate::roster::majority;

const LEASE: &str =
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";
const COLUMNS: usize = 80;
const NODES_NAMED_MAX: usize = 10;

#[derive(Args)]
pub(crate) struct StatusCommand {
    /// The output format
    #[arg(long, short, value_name = "FORMAT", default_value = "table", ignore_case = true)]
    output: OutputFormat,
}

#[derive(Clone, Copy, ValueEnum)]
enum OutputFormat {
    Table,
    Json,
}

/// The verdict of `status`. Its value is the exit code, which the command returns as its error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClusterHealth {
    Healthy = 0,
    Degraded = 3,
    NoQuorum = 4,
}

impl std::fmt::Display for ClusterHealth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::NoQuorum => "no quorum",
        })
    }
}

#[derive(Serialize)]
struct ClusterStatus {
    health: ClusterHealth,
    voters: usize,
    ready_voters: usize,
    failures_tolerated: usize,
    store_leader: Option<String>,
    controllers_leader: Option<String>,
    servers: Vec<ServerStatus>,
    /// `None` without Kubernetes, or if no API server responds.
    nodes: Option<Vec<NodeStatus>>,
    /// The server to upgrade next, if that is safe now.
    upgrade_next: Option<String>,
    advice: Vec<String>,
}

#[derive(Serialize)]
struct NodeStatus {
    name: String,
    ready: bool,
    version: String,
}

impl StatusCommand {
    pub(super) async fn run(self, local: &LocalServer) -> Result<()> {
        let status = ClusterStatus::collect(local, &Survey::collect(local).await?).await;
        help::print_stdout(&match self.output {
            OutputFormat::Table => status.render(!local.state.cluster.store_only),
            OutputFormat::Json => serde_json::to_string_pretty(&status)? + "\n",
        });
        if status.health != ClusterHealth::Healthy {
            bail!(status.health);
        }
        Ok(())
    }
}

impl ClusterStatus {
    async fn collect(local: &LocalServer, survey: &Survey) -> Self {
        let applied = survey.voters().filter_map(Contact::report).map(|it| it.applied_index).max();
        let describe = |(entry, contact)| ServerStatus::new(entry, contact, applied.unwrap_or(0));
        let servers: Vec<_> = survey.servers().map(describe).collect();
        let mut advice = advice::list_problems(local, survey, &servers);
        let (mut controllers_leader, mut nodes) = (None, None);
        if let Some(server) = survey.serving().first().filter(|_| !local.state.cluster.store_only) {
            let reading = timeout(2 * CONNECT_TIMEOUT, async {
                let api = open_api(local, server).await?;
                // Order: the leader comes first, because one unreadable Node fails the list.
                controllers_leader = find_controllers_leader(&api, survey).await?;
                nodes = Some(list_nodes(&api).await?);
                anyhow::Ok(controllers_leader.is_some())
            });
            match async { reading.await? }.await {
                Ok(false) => advice.push(
                    "The controllers have no leader. An election takes up to 10 s.".to_owned(),
                ),
                Ok(true) => {}
                Err(error) => {
                    advice.push(format!("The API server of {} fails: {error:#}.", server.name))
                }
            }
        }
        let health = match (survey.has_quorum(), advice.is_empty()) {
            (false, _) => ClusterHealth::NoQuorum,
            (true, false) => ClusterHealth::Degraded,
            (true, true) => ClusterHealth::Healthy,
        };
        advice.extend(advice::list_warnings(local, survey));
        let (upgrade_next, text) = match survey.setting_problems().next() {
            Some(_) => (None, "Fix the settings before you restart a server.".to_owned()),
            None => advice::plan_upgrade(&servers, controllers_leader.as_deref()),
        };
        advice.extend(survey.has_quorum().then_some(text));
        let (voters, ready_voters) = (
            survey.roster.voters,
            servers.iter().filter(|it| it.is_voter() && it.is_ready()).count(),
        );
        Self {
            health,
            voters,
            ready_voters,
            failures_tolerated: ready_voters.saturating_sub(majority(voters)),
            store_leader: servers.iter().find(|it| it.role == "leader").map(|it| it.name.clone()),
            controllers_leader,
            servers,
            nodes,
            upgrade_next,
            advice,
        }
    }

    fn render(&self, has_kubernetes: bool) -> String {
        let Self { health, voters, ready_voters, failures_tolerated, .. } = self;
        let name = |leader: &Option<String>| leader.clone().unwrap_or_else(|| "none".to_owned());
        let mut facts = vec![
            ("Cluster", format!("{health}, {ready_voters} of {voters} servers ready")),
            ("Failures tolerated", failures_tolerated.to_string()),
            ("Store leader", name(&self.store_leader)),
        ];
        if has_kubernetes {
            facts.push(("Controllers leader", name(&self.controllers_leader)));
            facts.push((
                "Nodes",
                self.nodes.as_deref().map_or_else(|| "unknown".to_owned(), describe_nodes),
            ));
        }
        let facts: String =
            facts.iter().map(|(label, text)| wrap(&format!("{label:<20}"), text)).collect();
        let advice: String = self.advice.iter().map(|text| wrap("- ", text)).collect();
        format!("{}\n{facts}\n{advice}", render_table(&self.servers))
    }
}

/// Renders the servers. If the table is too wide, each name gets a line of its own, and is not cut.
fn render_table(servers: &[ServerStatus]) -> String {
    let mut rows = vec![["NAME", "ADDRESS", "ROLE", "STATE", "VERSION", "CERTS UNTIL"]];
    rows.extend(servers.iter().map(|it| {
        let date = it.certificates_expire.as_deref().and_then(|time| time.split('T').next());
        let (address, version) = (it.url.trim_start_matches("https://"), it.version.as_deref());
        [it.name.as_str(), address, it.role, it.state, version.unwrap_or("-"), date.unwrap_or("-")]
    }));
    let widths: [usize; 6] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].len() + 2).max().unwrap_or(0));
    let alone = (0..2).take_while(|at| widths[*at..].iter().sum::<usize>() > COLUMNS).count();
    let lines = rows.iter().map(|row| {
        let cells =
            row.iter().zip(widths).enumerate().map(|(at, (cell, width))| match at < alone {
                true => format!("{cell}\n  "),
                false => format!("{cell:<width$}"),
            });
        format!("{}\n", cells.collect::<String>().trim_end())
    });
    lines.collect()
}

/// Breaks a text into lines that are indented by the width of `label`. A command in backticks stays
/// on one line if it fits.
fn wrap(label: &str, text: &str) -> String {
    let (width, mut is_quoted) = (COLUMNS - label.len(), false);
    let phrases = text.split(|it| {
        is_quoted ^= it == '`';
        it == ' ' && !is_quoted
    });
    let words =
        phrases.flat_map(|phrase| phrase.split(move |it| it == ' ' && phrase.len() > width));
    let mut lines = Vec::<String>::new();
    for word in words {
        match lines.last_mut().filter(|line| line.len() + word.len() < width) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    format!("{label}{}\n", lines.join(&format!("\n{}", " ".repeat(label.len()))))
}

fn describe_nodes(nodes: &[NodeStatus]) -> String {
    let mut others: Vec<_> =
        nodes.iter().filter(|it| !it.ready).map(|it| it.name.as_str()).collect();
    let text = format!("{} of {} ready", nodes.len() - others.len(), nodes.len());
    if others.len() > NODES_NAMED_MAX {
        others.splice(NODES_NAMED_MAX.., ["and others"]);
    }
    if others.is_empty() { text } else { format!("{text}; not ready: {}", others.join(", ")) }
}

async fn list_nodes(api: &ClusterApi) -> Result<Vec<NodeStatus>> {
    let (mut nodes, mut next) = (Vec::new(), String::new());
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    loop {
        let page = api.get(&format!("/api/v1/nodes?limit=100&continue={next}")).await?;
        nodes.extend(page["items"].as_array().into_iter().flatten().map(|node| {
            let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
            NodeStatus {
                name: text(&node["metadata"]["name"]),
                ready: conditions.any(|it| it["type"] == "Ready" && it["status"] == "True"),
                version: text(&node["status"]["nodeInfo"]["kubeletVersion"]),
            }
        }));
        next = text(&page["metadata"]["continue"]);
        if next.is_empty() {
            return Ok(nodes);
        }
    }
}

/// Returns the name of the server that holds the controllers' lease, if that server is serving.
async fn find_controllers_leader(api: &ClusterApi, survey: &Survey) -> Result<Option<String>> {
    let lease = match api.get(LEASE).await {
        Err(JoinError::Rejected(404, _)) => return Ok(None),
        lease => lease?,
    };
    let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
    Ok(survey.serving().into_iter().find(|it| holder.ends_with(&it.id)).map(|it| it.name.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::format_time;

    fn server(name: &str, role: &'static str, version: &str) -> ServerStatus {
        ServerStatus {
            name: name.to_owned(),
            url: "https://[2001:db8:1111:2222:3333:4444:5555:6666]:6443".to_owned(),
            role,
            state: "ready",
            version: Some(version.to_owned()),
            certificates_expire: Some(format_time(0)),
            last_term: None,
            last_index: None,
        }
    }

    #[test]
    fn long_names_and_addresses_fit_80_columns_uncut() {
        let name = "n".repeat(63);
        let table = render_table(&[server(&name, "follower", "0.3.0")]);
        assert!(table.lines().all(|line| line.len() <= 80), "{table}");
        assert!(table.contains(&name) && table.contains("6666]:6443"), "{table}");
    }

    #[test]
    fn outdated_followers_are_upgraded_first_and_only_while_all_voters_are_ready() {
        let mut servers = [
            server("a", "leader", "90.9.0"),
            server("b", "follower", "90.10.0"),
            server("c", "follower", "90.9.0"),
        ];
        let next = |servers: &[ServerStatus]| advice::plan_upgrade(servers, Some("c")).0;
        assert_eq!(next(&servers).as_deref(), Some("c"));
        servers[2] = ServerStatus { state: "behind", ..server("c", "follower", "90.10.0") };
        assert_eq!(next(&servers), None);
        servers[2].state = "ready";
        assert_eq!(next(&servers).as_deref(), Some("a"));
    }
}
