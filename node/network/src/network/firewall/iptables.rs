//! The accept rules in iptables' `filter` table, which Docker and ufw use.

use std::io::{self, ErrorKind};

use node_base::command;
use seams::Tasks;

use super::placement::{Chains, Repair, Step, place, repair};
use super::{ADMIT_MARK, Traffic};
use crate::network::Family;
use crate::network::nft::Verdict;

/// Adds the missing rules. Returns false if iptables is not installed, or cannot read the table
/// because `nft` wrote it.
pub(super) async fn admit(tasks: &Tasks, family: Family) -> io::Result<bool> {
    let mut is_in_charge = false;
    for program in programs(tasks, family).await? {
        let Some(mut listing) = list(program).await? else {
            continue;
        };
        is_in_charge = true;
        for traffic in Traffic::ALL {
            let Repair { insert, delete } = plan(&listing, traffic);
            if let Some((chain, index)) = &insert {
                edit(
                    program,
                    &["-I", chain.as_str(), &(index + 1).to_string()],
                    traffic,
                )
                .await?;
                tracing::info!(program, %chain, "added an accept rule for pods to the host firewall");
            }
            if let Some((chain, _)) = &delete {
                // By its text: an index may have become that of another program's rule.
                edit(program, &["-D", chain.as_str()], traffic).await?;
                tracing::info!(program, %chain, "deleted a misplaced accept rule for pods");
            }
            if insert.is_some() || delete.is_some() {
                listing = list(program).await?.unwrap_or_default();
            }
        }
    }
    Ok(is_in_charge)
}

/// Deletes the agent's rules.
pub(super) async fn withdraw(tasks: &Tasks, family: Family) -> io::Result<()> {
    for program in programs(tasks, family).await? {
        let listing = list(program).await?.unwrap_or_default();
        for (chain, found) in rules(&listing) {
            if let Some(traffic) = Traffic::ALL.into_iter().find(|it| rule(*it) == found) {
                edit(program, &["-D", chain], traffic).await?;
            }
        }
    }
    Ok(())
}

/// Whether there are rules in the legacy backend, which nftables does not show.
pub(super) async fn has_legacy_table(tasks: &Tasks, family: Family) -> io::Result<bool> {
    let path = format!("/proc/thread-self/net/{family}_tables_names");
    let read = move || node_base::files::if_exists(std::fs::read_to_string(path));
    let tables = tasks.blocking(read).await?.unwrap_or_default();
    Ok(tables.lines().any(|table| table == "filter"))
}

/// The default program, and both backends if the legacy one has a table: packets pass both.
async fn programs(tasks: &Tasks, family: Family) -> io::Result<Vec<&'static str>> {
    let mut programs = match family {
        Family::V4 => vec!["iptables", "iptables-legacy", "iptables-nft"],
        Family::V6 => vec!["ip6tables", "ip6tables-legacy", "ip6tables-nft"],
    };
    if !has_legacy_table(tasks, family).await? {
        programs.truncate(1);
    }
    Ok(programs)
}

async fn list(program: &str) -> io::Result<Option<String>> {
    // Depending on its version, iptables says so in an error or in a comment.
    let is_foreign =
        |text: &str| text.contains("incompatible") || text.contains("Parsing nftables rule failed");
    match command::iptables(program, &["-S"]).await {
        Ok(listing) if listing.starts_with('#') && is_foreign(&listing) => Ok(None),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) if is_foreign(&error.to_string()) => Ok(None),
        result => result.map(Some),
    }
}

async fn edit(program: &str, operation: &[&str], traffic: Traffic) -> io::Result<()> {
    let rule = rule(traffic);
    let mut arguments = operation.to_vec();
    arguments.extend(rule.split(' '));
    command::iptables(program, &arguments).await.map(drop)
}

/// The agent's rule, as iptables lists it.
fn rule(traffic: Traffic) -> String {
    let state = match traffic {
        Traffic::Forwarded => "",
        Traffic::Dns => " -m conntrack --ctstate UNTRACKED",
    };
    let (mark, comment) = (ADMIT_MARK, traffic.comment());
    format!("-m mark --mark {mark:#x}/{mark:#x}{state} -m comment --comment {comment} -j ACCEPT")
}

/// The chain and the text of each rule in the output of `iptables -S`.
fn rules(listing: &str) -> impl Iterator<Item = (&str, &str)> {
    let rules = listing.lines().filter_map(|line| line.strip_prefix("-A "));
    rules.map(|rule| rule.split_once(' ').unwrap_or((rule, "")))
}

fn plan(listing: &str, traffic: Traffic) -> Repair {
    let names = listing.lines().filter_map(|line| line.strip_prefix("-N "));
    let mut chains: Chains = names.map(|name| (name.into(), Vec::new())).collect();
    let own = rule(traffic);
    let own = words(&own);
    for (chain, rule) in rules(listing) {
        let step = match words(rule) {
            words if words == own => Step::Own,
            words => step(&words, &chains),
        };
        chains.entry(chain.into()).or_default().push(step);
    }
    let base = match traffic {
        Traffic::Forwarded => "FORWARD",
        Traffic::Dns => "INPUT",
    };
    let policy = format!("-P {base} DROP");
    let drops = listing.lines().any(|line| line == policy);
    repair(&chains, base, place(&chains, base, drops))
}

fn step(words: &[&str], chains: &Chains) -> Step {
    let Some(start) = words.iter().position(|word| matches!(*word, "-j" | "-g")) else {
        return Step::Other;
    };
    let verdict = match words[start..] {
        [_, "ACCEPT", ..] => Verdict::Accept,
        [_, "DROP" | "REJECT", ..] => Verdict::Drop,
        [_, "RETURN", ..] => Verdict::Return,
        ["-g", chain] => Verdict::Goto(chain.into()),
        [_, chain] if chains.contains_key(chain) => Verdict::Jump(chain.into()),
        [_, "LOG" | "NFLOG" | "MARK", ..] => return Step::Other,
        _ => return Step::MayBlock,
    };
    Step::new(verdict, start > 0)
}

/// The arguments of a rule without its comments. Quoted text is one argument.
fn words(rule: &str) -> Vec<&str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = |character: char| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        character == ' ' && !is_quoted
    };
    let mut words = Vec::new();
    for word in rule.split(is_separator).filter(|word| !word.is_empty()) {
        match words.strip_suffix(&["-m", "comment", "--comment"]) {
            Some(before) => words.truncate(before.len()),
            None => words.push(word),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_goes_before_the_first_unconditional_block() {
        let cases = [
            (
                "-P FORWARD DROP;-N a;-A FORWARD -j a;-A a -i a -j RETURN;-A a -j DROP",
                Some(("FORWARD", 1)),
            ),
            (
                "-N a;-A FORWARD -j a;-A a ! -d 10.244.1.2/32 -j RETURN;-A a -j DROP",
                None,
            ),
            (
                "-P FORWARD DROP;-N a;-A FORWARD -j a;-A a -i a -j RETURN;-A a -j ACCEPT",
                Some(("FORWARD", 1)),
            ),
            (
                "-P FORWARD DROP;-A FORWARD -i a -j RETURN;-A FORWARD OWN",
                None,
            ),
            ("-A FORWARD -s 10.0.0.1/32 -j DROP", None),
            ("-P INPUT DROP", None),
            (
                "-P FORWARD DROP;-A FORWARD;-A FORWARD -j LOG",
                Some(("FORWARD", 2)),
            ),
            ("-P FORWARD DROP;-A FORWARD -j ACCEPT", None),
            ("-P FORWARD DROP;-A FORWARD -j RETURN", Some(("FORWARD", 0))),
            ("-P FORWARD DROP;-A FORWARD OWN", None),
            ("-A FORWARD -j DROP;-A FORWARD OWN", Some(("FORWARD", 0))),
            (
                "-A FORWARD -i a -j DROP;-A FORWARD -j REJECT --reject-with x",
                Some(("FORWARD", 1)),
            ),
            (
                r#"-A FORWARD -m comment --comment "a \" -j ACCEPT" -j DROP"#,
                Some(("FORWARD", 0)),
            ),
            (
                "-P FORWARD DROP;-N a;-A FORWARD -j a;-A a -j RETURN",
                Some(("FORWARD", 1)),
            ),
            ("-P FORWARD DROP;-N a;-A FORWARD -g a", Some(("FORWARD", 0))),
            (
                "-N a;-A FORWARD -j a;-A a -i a -j ACCEPT;-A a -j REJECT",
                Some(("a", 1)),
            ),
            (
                "-N a;-A FORWARD -j a;-A a -i a -j ACCEPT;-A a OWN;-A a -j REJECT",
                None,
            ),
            (
                "-N a;-A FORWARD -i a -j a;-A FORWARD -j a;-A a -m limit -j LOG;-A a -j DROP",
                Some(("FORWARD", 1)),
            ),
        ];
        for (listing, expected) in cases {
            assert_eq!(planned(listing).insert, position(expected), "{listing}");
        }
    }

    #[test]
    fn the_rule_gives_way_only_to_later_rules_that_may_block() {
        let first = Some(("FORWARD", 0));
        for (rest, insert, delete) in [
            ("", None, None),
            ("-P FORWARD DROP;-A FORWARD -i a -j ACCEPT", None, None),
            ("-P FORWARD DROP;-A FORWARD -j MARK", None, None),
            (
                "-P FORWARD DROP;-A FORWARD -i a -j DROP",
                Some(("FORWARD", 2)),
                first,
            ),
            ("-A FORWARD -i a -j DROP", None, first),
            (
                "-P FORWARD DROP;-A FORWARD -i a -j DROP;-A FORWARD OWN",
                None,
                first,
            ),
            (
                "-N a;-A FORWARD -j a;-A a -i a -j DROP;-A a -i b -j ACCEPT;-A a -j DROP",
                Some(("a", 2)),
                first,
            ),
        ] {
            let (insert, delete) = (position(insert), position(delete));
            let found = planned(&format!("-A FORWARD OWN;{rest}"));
            assert_eq!(found, Repair { insert, delete }, "{rest}");
        }
    }

    #[test]
    fn the_two_rules_share_a_chain_without_moving() {
        let dns = rule(Traffic::Dns);
        let listing = format!("-N a;-A FORWARD -j a;-A a OWN;-A a {dns};-A a -j DROP");
        assert_eq!(planned(&listing), Repair::default());
    }

    fn planned(listing: &str) -> Repair {
        let lines = listing.replace(';', "\n");
        let lines = lines.replace("OWN", &rule(Traffic::Forwarded));
        plan(&lines, Traffic::Forwarded)
    }

    fn position(at: Option<(&str, usize)>) -> Option<(String, usize)> {
        at.map(|(chain, index)| (chain.to_owned(), index))
    }
}
