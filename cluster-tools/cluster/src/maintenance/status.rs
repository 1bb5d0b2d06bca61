//! `engram cluster status`: the state of the cluster, as a table or as JSON.

use anyhow::{Result, bail};
use clap::Args;
use system::help;

use super::diagnosis::{ClusterHealth, ClusterStatus};
use super::kubernetes_checks::NodeStatus;
use super::server_status::ServerStatus;
use crate::flags::OutputFormat;
use crate::folder::LocalServer;

const COLUMNS: usize = 80;
const NODES_NAMED_MAX: usize = 10;

#[derive(Args)]
pub(crate) struct StatusCommand {
    /// The output format
    #[arg(long, short, value_name = "FORMAT", default_value = "table", ignore_case = true)]
    output: OutputFormat,
}

impl StatusCommand {
    pub(super) async fn run(self, local: &LocalServer) -> Result<()> {
        let status = ClusterStatus::collect(local, false).await?;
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
/// on one line if it fits, and otherwise continues after a backslash, so that a shell accepts it.
fn wrap(label: &str, text: &str) -> String {
    const CONTINUATION: &str = " \\";
    let width = COLUMNS - label.len();
    let mut lines = Vec::<String>::new();
    for phrase in split_outside(text, '`') {
        let words = if phrase.len() > width { split_outside(phrase, '\'') } else { vec![phrase] };
        let width = if words.len() > 1 { width - CONTINUATION.len() } else { width };
        for (at, word) in words.into_iter().enumerate() {
            match lines.last_mut() {
                Some(line) if line.len() + word.len() < width => line.extend([" ", word]),
                last => {
                    last.into_iter().filter(|_| at > 0).for_each(|line| *line += CONTINUATION);
                    lines.push(word.to_owned());
                }
            }
        }
    }
    format!("{label}{}\n", lines.join(&format!("\n{}", " ".repeat(label.len()))))
}

/// Splits a text at the spaces that are not between two quotes.
fn split_outside(text: &str, quote: char) -> Vec<&str> {
    let mut is_quoted = false;
    let parts = text.split(|it| {
        is_quoted ^= it == quote;
        it == ' ' && !is_quoted
    });
    parts.collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::format_time;
    use crate::maintenance::advice;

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
