//! Writes the node's rules with iptables, and opens firewalls that are built on it, such as ufw.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, Result};

use super::placement::{RuleEffect, RuleScope, find_catch_all};
use super::rules::{Condition, Hook, PodTraffic, Rule, Verdict};
use crate::programs::{find, run, run_line};

/// The bits of a peer's address that select its chain. With 5,000 peers, a packet passes about 70
/// rules instead of 2,500.
const PEER_CHAIN_MASK: u8 = 63;

pub(super) async fn install(traffic: &PodTraffic) -> Result<()> {
    for v6 in traffic.families() {
        let rules = traffic.masquerading(v6);
        write_chain(program_for(v6), "nat", Hook::Postrouting, &rules, "").await?;
    }
    let guards = traffic.tunnel_guards(Hook::Input);
    write_chain("iptables", "mangle", Hook::Input, &guards, &peer_chains(traffic).await).await?;
    let guards = traffic.tunnel_guards(Hook::Forward);
    write_chain("iptables", "mangle", Hook::Forward, &guards, "").await
}

pub(super) async fn open(traffic: &PodTraffic) -> Result<()> {
    for v6 in traffic.families() {
        for program in active_programs(v6).await {
            for hook in Hook::FILTERS {
                let written =
                    write_chain(&program, "filter", hook, &traffic.openings(hook, v6), "").await;
                written.with_context(|| format!("cannot change the rules of {program}"))?;
            }
        }
    }
    Ok(())
}

pub(super) async fn outline(v6: bool) -> String {
    let mut outline = String::new();
    for program in active_programs(v6).await {
        for chain in ["INPUT", "FORWARD"] {
            outline += &list_rules(&program, "filter", chain).await.unwrap_or_default().concat();
        }
    }
    outline + &list_rules(program_for(v6), "nat", "POSTROUTING").await.unwrap_or_default().concat()
}

pub(super) async fn has_services() -> bool {
    run_line("iptables -w -t nat -S KUBE-SERVICES 1").await.is_ok_and(|it| it.contains("-A "))
        && run_line("iptables -w -S FORWARD").await.is_ok_and(|it| it.contains("KUBE-FORWARD"))
}

/// Removes the guards of the tunnel that a killed node in another proxy mode has left.
pub(super) async fn disable_guards() {
    for chain in ["INPUT", "FORWARD"] {
        // The chain usually does not exist.
        drop(run_line(&format!("iptables -w -t mangle -F ENGRAM-{chain}")).await);
    }
}

/// Removes Engram's chains, and the chains of the kubelet, kube-proxy and host ports.
pub(super) async fn remove() -> Result<()> {
    for v6 in [false, true] {
        for program in installed_programs(v6) {
            // The kernel may lack IPv6 or nftables, so a failure to list the rules is ignored.
            if let Ok(saved) = run_line(&format!("{program}-save")).await {
                restore(&program, &removal_script(&saved)).await?;
            }
        }
    }
    Ok(())
}

fn program_for(v6: bool) -> &'static str {
    if v6 { "ip6tables" } else { "iptables" }
}

/// Returns the default iptables, and its other variant if the machine has it. The kernel applies
/// the rules of both.
fn installed_programs(v6: bool) -> Vec<String> {
    let name = program_for(v6);
    // Any call of the legacy variant would load its tables into the kernel.
    let tables = if v6 { "/proc/net/ip6_tables_names" } else { "/proc/net/ip_tables_names" };
    let has_legacy = fs::read_to_string(tables).is_ok_and(|it| it.contains("filter"));
    let variants = ["-nft"].into_iter().chain(has_legacy.then_some("-legacy")).chain([""]);
    let programs = variants.map(|variant| format!("{name}{variant}"));
    let by_file = programs.filter_map(|it| Some((find(&it)?.canonicalize().ok()?, it)));
    by_file.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Returns the installed programs that can read their filter table.
async fn active_programs(v6: bool) -> Vec<String> {
    let mut active = Vec::new();
    for program in installed_programs(v6) {
        if list_rules(&program, "filter", "INPUT").await.is_ok() {
            active.push(program);
        }
    }
    active
}

/// Replaces Engram's chain for a hook, after the script `prelude`. The jump to the chain comes as
/// late as possible, so that network policies and the administrator's specific rules still apply.
async fn write_chain(
    program: &str,
    table: &str,
    hook: Hook,
    rules: &[Rule],
    prelude: &str,
) -> Result<()> {
    let parent = hook.name().to_uppercase();
    let mut script = format!("*{table}\n:ENGRAM-{parent} - [0:0]\n{prelude}");
    script.extend(rules.iter().map(|rule| format!("-A ENGRAM-{parent} {}\n", render(rule))));
    let jump = format!("-j ENGRAM-{parent}");
    let mut others = list_rules(program, table, &parent).await?;
    let position = others.iter().position(|rule| *rule == jump);
    others.retain(|rule| *rule != jump);
    match (position, find_catch_all(list_effects(program, table, &others).await)) {
        (None, None) => script += &format!("-A {parent} {jump}\n"),
        (_, Some(wanted)) if position != Some(wanted) => {
            script.extend(position.map(|_| format!("-D {parent} {jump}\n")));
            script += &format!("-I {parent} {} {jump}\n", wanted + 1);
        }
        _ => {}
    }
    restore(program, &(script + "COMMIT\n")).await
}

async fn list_effects(program: &str, table: &str, rules: &[String]) -> Vec<RuleEffect> {
    let mut effects = Vec::new();
    for rule in rules {
        let (scope, target) = parse_rule(rule);
        effects.push(match find_own_effect(scope, target) {
            Some(effect) => effect,
            None if scope == RuleScope::Specific => RuleEffect::Rejects(scope),
            None => {
                let chain = list_rules(program, table, target).await.unwrap_or_default();
                let chain = chain.iter().map(|rule| parse_rule(rule));
                RuleEffect::of_jump(
                    scope,
                    chain.filter_map(|(scope, to)| find_own_effect(scope, to)),
                )
            }
        });
    }
    effects
}

/// Returns the effect of a rule, unless that depends on the rules of its target.
fn find_own_effect(scope: RuleScope, target: &str) -> Option<RuleEffect> {
    match target {
        "DROP" | "REJECT" => Some(RuleEffect::Rejects(scope)),
        "RETURN" => Some(RuleEffect::Returns(scope)),
        "" | "ACCEPT" | "LOG" | "NFLOG" => Some(RuleEffect::Harmless),
        _ if target.starts_with("KUBE-") => Some(RuleEffect::Harmless),
        // From these chains on, ufw logs packets as blocked.
        _ if target.starts_with("ufw") && target.contains("-after-") => {
            Some(RuleEffect::Rejects(scope))
        }
        _ => None,
    }
}

/// Returns the scope of a rule, and its target, which may be empty.
fn parse_rule(rule: &str) -> (RuleScope, &str) {
    // Every second part is a quoted comment.
    let mut words = rule.split('"').step_by(2).flat_map(str::split_whitespace).peekable();
    let mut scope = RuleScope::All;
    while let Some(word) = words.next() {
        scope = scope.min(match (word, words.peek().copied().unwrap_or_default()) {
            ("-j" | "-g", target) => return (scope, target),
            ("--state" | "--ctstate", states) if states.contains("NEW") => RuleScope::General,
            ("-p", "tcp" | "udp")
            | ("--pkt-type", "unicast")
            | ("--limit" | "--limit-burst", _) => RuleScope::General,
            ("-m" | "--comment", _) => RuleScope::All,
            _ if word.starts_with(['-', '!']) => RuleScope::Specific,
            _ => RuleScope::All,
        });
    }
    (scope, "")
}

async fn peer_chains(traffic: &PodTraffic) -> String {
    let mut chains = BTreeMap::<u8, String>::new();
    for peer in &traffic.peers {
        let bits = peer.octets()[3] & PEER_CHAIN_MASK;
        *chains.entry(bits).or_default() +=
            &format!("-A ENGRAM-PEERS-{bits} -s {peer} -j ACCEPT\n");
    }
    let mut script = ":ENGRAM-PEERS - [0:0]\n".to_owned();
    for jump in list_rules("iptables", "mangle", "ENGRAM-PEERS").await.unwrap_or_default() {
        let bits = jump.rsplit('-').next().and_then(|bits| bits.parse::<u8>().ok());
        if let Some(bits) = bits.filter(|bits| !chains.contains_key(bits)) {
            script += &format!(":ENGRAM-PEERS-{bits} - [0:0]\n-X ENGRAM-PEERS-{bits}\n");
        }
    }
    for (bits, rules) in chains {
        script += &format!(
            ":ENGRAM-PEERS-{bits} - [0:0]\n{rules}\
             -A ENGRAM-PEERS -s 0.0.0.{bits}/0.0.0.{PEER_CHAIN_MASK} -j ENGRAM-PEERS-{bits}\n"
        );
    }
    script
}

fn render((conditions, verdict): &Rule) -> String {
    let conditions = conditions.iter().map(|condition| match condition {
        Condition::In(link) => format!("-i {link} "),
        Condition::Out(link) => format!("-o {link} "),
        Condition::Source(range) => format!("-s {range} "),
        Condition::OtherSource(range) => format!("! -s {range} "),
        Condition::Destination(range) => format!("-d {range} "),
        Condition::Port(protocol, port) => format!("-p {protocol} --dport {port} "),
        Condition::IcmpV6 => "-p 58 ".to_owned(),
        Condition::Response => "-m conntrack --ctdir REPLY ".to_owned(),
        Condition::ViaService => "-m conntrack --ctstate DNAT ".to_owned(),
    });
    let target = match verdict {
        Verdict::Accept => "ACCEPT",
        Verdict::AcceptPeers => "ENGRAM-PEERS",
        Verdict::Discard => "DROP",
        Verdict::Return => "RETURN",
        Verdict::Masquerade => "MASQUERADE",
    };
    format!("{}-j {target}", conditions.collect::<String>())
}

/// Returns the rules of a chain, without the chain's name.
async fn list_rules(program: &str, table: &str, chain: &str) -> Result<Vec<String>> {
    let text = run(&[program, "-w", "-t", table, "-S", chain], "").await?;
    let prefix = format!("-A {chain}");
    Ok(text
        .lines()
        .filter_map(|line| Some(line.strip_prefix(&prefix)?.trim().to_owned()))
        .collect())
}

async fn restore(program: &str, script: &str) -> Result<()> {
    run(&[&format!("{program}-restore"), "--wait", "--noflush"], script).await.map(drop)
}

/// Converts the output of `iptables-save` into an `iptables-restore` script that removes the node's
/// chains.
fn removal_script(saved: &str) -> String {
    let (own_ports, other_ports): (Vec<&str>, Vec<&str>) = saved
        .lines()
        .filter(|line| line.contains("dnat name: "))
        .partition(|line| line.contains(r#"dnat name: \"engram\""#));
    let is_node_chain = |chain: &str| {
        chain.starts_with("ENGRAM-")
            || chain.starts_with("KUBE-")
            || own_ports.iter().any(|rule| target(rule) == chain)
            // Podman uses the same portmap plugin and chains, so they are kept while other rules
            // use them.
            || (chain.starts_with("CNI-HOSTPORT-") && other_ports.is_empty())
    };
    let (mut script, mut deletions) = (String::new(), String::new());
    for line in saved.lines() {
        let rest = line.trim_start_matches("-A ").trim_start_matches(':');
        let chain = rest.split(' ').next().unwrap_or_default();
        if line.starts_with('*') || line == "COMMIT" {
            script += &format!("{}{line}\n", std::mem::take(&mut deletions));
        } else if line.starts_with(':') && is_node_chain(chain) {
            script += &format!("{line}\n");
            deletions += &format!("-X {chain}\n");
        } else if line.starts_with("-A ") && !is_node_chain(chain) && is_node_chain(target(line)) {
            script += &format!("-D {rest}\n");
        }
    }
    script
}

fn target(rule: &str) -> &str {
    rule.rsplit_once(" -j ").map_or("", |(_, target)| target)
}
