//! Evaluates a host firewall's rules for one sample packet. Nothing is sent.

use std::io;
use std::ops::RangeBounds;

use super::samples::Sample;
use crate::network::nft::Verdict;
use crate::network::nft::read::Operation;

/// The kernel's limit. Chains that are read during a reload may seem to form a loop.
const MAX_DEPTH: usize = 16;

/// The contents of a table.
pub(super) trait Ruleset {
    fn rules(&self, chain: &str) -> io::Result<Vec<Vec<Operation>>>;
    /// `None` if the key is absent, and otherwise the verdict that it maps to, if any.
    fn look_up(&self, set: &str, key: &[u8]) -> io::Result<Option<Option<Verdict>>>;
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Accepted,
    Blocked,
    /// It depends on a condition that cannot be evaluated.
    Undecided,
}

enum Match {
    No,
    Maybe,
    Yes(Verdict),
}

/// `drops` is the policy of the chain `base`.
pub(super) fn trace(
    table: &impl Ruleset,
    base: &str,
    drops: bool,
    packet: &Sample,
) -> io::Result<Outcome> {
    let policy = if drops {
        Outcome::Blocked
    } else {
        Outcome::Accepted
    };
    Ok(follow(table, base, packet, 0)?.unwrap_or(policy))
}

/// `None` if the chain returns.
fn follow(
    table: &impl Ruleset,
    chain: &str,
    packet: &Sample,
    depth: usize,
) -> io::Result<Option<Outcome>> {
    if depth > MAX_DEPTH {
        return Ok(Some(Outcome::Undecided));
    }
    for rule in table.rules(chain)? {
        let outcome = match evaluate(table, rule, packet)? {
            Match::No => None,
            Match::Maybe => Some(Outcome::Undecided),
            Match::Yes(Verdict::Accept) => Some(Outcome::Accepted),
            Match::Yes(Verdict::Drop) => Some(Outcome::Blocked),
            Match::Yes(Verdict::Return) => break,
            Match::Yes(Verdict::Jump(target)) => follow(table, &target, packet, depth + 1)?,
            Match::Yes(Verdict::Goto(target)) => return follow(table, &target, packet, depth + 1),
        };
        if outcome.is_some() {
            return Ok(outcome);
        }
    }
    Ok(None)
}

fn evaluate(table: &impl Ruleset, rule: Vec<Operation>, packet: &Sample) -> io::Result<Match> {
    let (mut register, mut is_certain) = (None::<Vec<u8>>, true);
    let mut verdict = None;
    for operation in rule {
        match (operation, &mut register) {
            (Operation::Load(operand), _) => register = packet.load(operand),
            (Operation::Bitwise { mask, xor }, Some(value)) => {
                for ((byte, mask), xor) in value.iter_mut().zip(mask).zip(xor) {
                    *byte = (*byte & mask) ^ xor;
                }
            }
            (
                Operation::Compare {
                    length,
                    range,
                    is_inverted,
                },
                Some(value),
            ) => {
                let prefix: Vec<u8> = value.iter().copied().take(length).collect();
                if range.contains(&prefix) == is_inverted {
                    return Ok(Match::No);
                }
            }
            (Operation::InSet { set, is_inverted }, Some(key)) => {
                if table.look_up(&set, key)?.is_some() == is_inverted {
                    return Ok(Match::No);
                }
            }
            (Operation::VerdictByMap(map), Some(key)) => {
                verdict = table.look_up(&map, key)?.flatten()
            }
            (Operation::VerdictByMap(_), None) => return Ok(Match::Maybe),
            (Operation::Verdict(found), _) => verdict = Some(found),
            // A later condition may still rule the packet out.
            (Operation::Unknown, _) | (_, None) => (register, is_certain) = (None, false),
        }
    }
    Ok(match verdict {
        Some(verdict) if is_certain => Match::Yes(verdict),
        Some(_) => Match::Maybe,
        None => Match::No,
    })
}
