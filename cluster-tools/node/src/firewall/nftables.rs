//! Writes the node's rules with nft, and opens native nftables firewalls.
//!
//! A packet that one table accepts can still be dropped by another table, so the openings are
//! chains in the firewall's own table.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use controllers::network::ip_range::IpRange;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::placement::{RuleEffect, RuleScope, find_catch_all};
use super::rules::{Condition, Hook, PodTraffic, Rule, Verdict};
use crate::programs::{run, run_line};

/// The tables of Engram, kube-proxy and host ports.
const NODE_TABLES: [&str; 3] = ["engram", "kube-proxy", "cni_hostport"];
/// The start of the names of Engram's chains in other tables.
const OPENING_PREFIX: &str = "engram-pods-";

pub(super) async fn install(traffic: &PodTraffic) -> Result<()> {
    let peers: Vec<String> = traffic.peers.iter().map(Ipv4Addr::to_string).collect();
    let mut script = "add table ip engram\nadd set ip engram peers { type ipv4_addr; }\n\
                      flush set ip engram peers\n"
        .to_owned();
    if !peers.is_empty() {
        script += &format!("add element ip engram peers {{ {} }}\n", peers.join(", "));
    }
    for hook in Hook::FILTERS {
        let (name, rules) = (hook.name(), traffic.tunnel_guards(hook));
        let kind = format!("{{ type filter hook {name} priority mangle; }}");
        script += &chain_script(&format!("ip engram {name}"), &kind, &rules);
    }
    for v6 in traffic.families() {
        let table = format!("{} engram", family_name(v6));
        // Order: kube-proxy's chain runs first, because it must clear its mark.
        let kind = "{ type nat hook postrouting priority srcnat + 1; }";
        script += &format!("add table {table}\n");
        script += &chain_script(&format!("{table} postrouting"), kind, &traffic.masquerading(v6));
    }
    apply(&script).await
}

/// Removes the guards of the tunnel that a killed node in another proxy mode has left.
pub(super) async fn disable_guards() {
    // The table usually does not exist.
    drop(run_line("nft delete table ip engram").await);
}

pub(super) async fn open(traffic: &PodTraffic) -> Result<()> {
    let (chains, mut outcome) = (list_chains().await, Ok(()));
    let opened_by_iptables = chains.iter().filter(|it| it.name.starts_with("ENGRAM-"));
    let opened_by_iptables: BTreeSet<String> = opened_by_iptables.map(Chain::table_path).collect();
    for chain in &chains {
        let Some(hook) = Hook::FILTERS.into_iter().find(|it| it.name() == chain.hook) else {
            continue;
        };
        let has_iptables_name = chain.name == chain.hook.to_uppercase();
        if chain.r#type != "filter"
            || chain.table == "firewalld"
            || NODE_TABLES.contains(&chain.table.as_str())
            || (has_iptables_name && opened_by_iptables.contains(&chain.table_path()))
        {
            continue;
        }
        let mut families = traffic.families();
        families.retain(|v6| chain.family == "inet" || chain.family == family_name(*v6));
        let rules: Vec<Rule> = families.iter().flat_map(|v6| traffic.openings(hook, *v6)).collect();
        if !rules.is_empty() {
            let context = || format!("cannot change the nftables table `{}`", chain.table_path());
            outcome = outcome.and(open_chain(chain, &rules).await.with_context(context));
        }
    }
    outcome
}

/// Adds the openings to a chain that rejects by default, after the administrator's specific rules.
async fn open_chain(chain: &Chain, openings: &[Rule]) -> Result<()> {
    let (table, parent) = (chain.table_path(), &chain.name);
    let rules: Vec<ListedRule> = list(&format!("table {table}"), "rule").await?;
    let own: Vec<&ListedRule> = rules.iter().filter(|rule| rule.chain == *parent).collect();
    let effects = own.iter().map(|rule| match rule.target() {
        Some(name) => {
            let chain = rules.iter().filter(|it| it.chain == name);
            RuleEffect::of_jump(rule.scope(), chain.map(ListedRule::effect))
        }
        None => rule.effect(),
    });
    let catch_all = find_catch_all(effects).and_then(|position| own.get(position));
    let command = match catch_all {
        Some(rule) => format!("insert rule {table} {parent} position {}", rule.handle),
        None if chain.policy == "drop" => format!("add rule {table} {parent}"),
        None => return Ok(()),
    };
    let name = format!("{OPENING_PREFIX}{}", chain.hook);
    let mut script = chain_script(&format!("{table} {name}"), "", openings);
    if !own.iter().any(|rule| rule.target() == Some(&name)) {
        script += &format!("{command} jump {name}\n");
    }
    apply(&script).await
}

pub(super) async fn outline() -> String {
    let mut chains = list_chains().await;
    chains.retain(|chain| !chain.hook.is_empty() || chain.name.starts_with(OPENING_PREFIX));
    format!("{chains:?}")
}

pub(super) async fn has_services() -> bool {
    run_line("nft list chain ip kube-proxy nat-output").await.is_ok_and(|it| it.contains("jump"))
}

pub(super) async fn remove() -> Result<()> {
    let (mut script, mut tables) = (String::new(), BTreeSet::new());
    for chain in list_chains().await {
        let table = chain.table_path();
        if NODE_TABLES.contains(&chain.table.as_str()) {
            tables.insert(format!("delete table {table}\n"));
        } else if chain.name.starts_with(OPENING_PREFIX) {
            let rules: Vec<ListedRule> = list(&format!("table {table}"), "rule").await?;
            for jump in rules.iter().filter(|rule| rule.target() == Some(&chain.name)) {
                script += &format!("delete rule {table} {} handle {}\n", jump.chain, jump.handle);
            }
            script += &format!("flush chain {table} {0}\ndelete chain {table} {0}\n", chain.name);
        }
    }
    script.extend(tables);
    if script.is_empty() { Ok(()) } else { apply(&script).await }
}

/// A chain as nft lists it. Only a base chain has a type, a hook and a policy.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Chain {
    family: String,
    table: String,
    name: String,
    r#type: String,
    hook: String,
    policy: String,
}

impl Chain {
    fn table_path(&self) -> String {
        format!("{} {}", self.family, self.table)
    }
}

#[derive(Deserialize)]
struct ListedRule {
    chain: String,
    handle: u64,
    expr: Vec<Map<String, Value>>,
}

impl ListedRule {
    fn scope(&self) -> RuleScope {
        let scopes = self.expr.iter().flatten().map(|(name, argument)| scope_of(name, argument));
        scopes.min().unwrap_or(RuleScope::All)
    }

    fn effect(&self) -> RuleEffect {
        match self.expr.iter().flat_map(Map::keys).next_back().map(String::as_str) {
            Some("drop" | "reject" | "vmap") => RuleEffect::Rejects(self.scope()),
            Some("return") => RuleEffect::Returns(self.scope()),
            _ => RuleEffect::Harmless,
        }
    }

    /// Returns the chain to which the rule jumps.
    fn target(&self) -> Option<&str> {
        self.expr.last()?.values().next()?.get("target")?.as_str()
    }
}

/// Returns the packets that one statement of a rule lets through.
fn scope_of(statement: &str, argument: &Value) -> RuleScope {
    let text = |path: &str| argument.pointer(path).and_then(Value::as_str);
    let values = argument.get("right").map(Value::to_string).unwrap_or_default();
    let includes = |value: &str| values.contains(&format!("\"{value}\""));
    let field =
        ["/left/meta/key", "/left/ct/key", "/left/payload/field"].into_iter().find_map(text);
    let is_general = match (statement, field.filter(|_| text("/op") != Some("!="))) {
        ("counter" | "log" | "drop" | "reject" | "return" | "jump" | "goto", _) => {
            return RuleScope::All;
        }
        // `limit rate over` applies only to a flood.
        ("limit", _) => argument.get("inv").is_none(),
        ("match", Some("l4proto" | "protocol" | "nexthdr")) => includes("tcp") || includes("udp"),
        ("match", Some("pkttype")) => includes("host"),
        ("match", Some("state")) => includes("new"),
        _ => false,
    };
    if is_general { RuleScope::General } else { RuleScope::Specific }
}

/// Returns all chains. A machine without nft, or a kernel without nftables, has none.
async fn list_chains() -> Vec<Chain> {
    list("chains", "chain").await.unwrap_or_default()
}

/// Runs `nft list`, and returns the objects of one kind.
async fn list<T: DeserializeOwned>(subject: &str, kind: &str) -> Result<Vec<T>> {
    let output: Value = run_line(&format!("nft --json --terse list {subject}")).await?.parse()?;
    let objects = output.get("nftables").and_then(Value::as_array).into_iter().flatten();
    Ok(objects.filter_map(|object| T::deserialize(object.get(kind)?).ok()).collect())
}

/// Runs a script as one transaction.
async fn apply(script: &str) -> Result<()> {
    // nft repeats each failed line in its message. The first cause is enough.
    run(&["nft", "--file", "-"], script).await.map(drop).map_err(|error| {
        anyhow::anyhow!("{}", error.to_string().split('^').next().unwrap_or_default().trim())
    })
}

fn chain_script(path: &str, kind: &str, rules: &[Rule]) -> String {
    let mut script = format!("add chain {path} {kind}\nflush chain {path}\n");
    script.extend(rules.iter().map(|rule| format!("add rule {path} {}\n", render(rule))));
    script
}

fn render((conditions, verdict): &Rule) -> String {
    let address =
        |field: &str, range: &IpRange| format!("{} {field} {range} ", family_name(range.is_v6()));
    let conditions = conditions.iter().map(|condition| match condition {
        Condition::In(link) => format!("iifname \"{link}\" "),
        Condition::Out(link) => format!("oifname \"{link}\" "),
        Condition::Source(range) => address("saddr", range),
        Condition::OtherSource(range) => address("saddr !=", range),
        Condition::Destination(range) => address("daddr", range),
        Condition::Port(protocol, port) => format!("{protocol} dport {port} "),
        Condition::IcmpV6 => "meta l4proto 58 ".to_owned(),
        Condition::Response => "ct direction reply ".to_owned(),
        Condition::ViaService => "ct status dnat ".to_owned(),
    });
    let verdict = match verdict {
        Verdict::Accept => "accept",
        Verdict::AcceptPeers => "ip saddr @peers accept",
        Verdict::Discard => "drop",
        Verdict::Return => "return",
        Verdict::Masquerade => "masquerade",
    };
    conditions.collect::<String>() + verdict
}

fn family_name(v6: bool) -> &'static str {
    if v6 { "ip6" } else { "ip" }
}
