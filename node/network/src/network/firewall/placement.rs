//! Finds the point at which a host firewall blocks all remaining packets.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::nft::Verdict;

/// The rules of each chain of a table.
pub(super) type Chains = BTreeMap<String, Vec<Step>>;

/// A chain, and the index of a rule in it.
pub(super) type Position = (String, usize);

/// What a rule does with a packet. A rejection counts as [`Verdict::Drop`].
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    /// The agent's accept rule.
    Own,
    Always(Verdict),
    /// It accepts some packets.
    MayAccept,
    /// It sends some packets to another chain.
    MayCall,
    /// It returns some packets to the calling chain.
    MayReturn,
    /// It blocks some packets, or has an unknown effect.
    MayBlock,
    /// It only counts, logs or marks packets.
    Other,
}

impl Step {
    pub(super) fn new(verdict: Verdict, has_condition: bool) -> Self {
        match (verdict, has_condition) {
            (verdict, false) => Self::Always(verdict),
            (Verdict::Accept, true) => Self::MayAccept,
            (Verdict::Drop, true) => Self::MayBlock,
            (Verdict::Return, true) => Self::MayReturn,
            (_, true) => Self::MayCall,
        }
    }

    /// Whether an earlier accept rule overrides nothing. The agent does not compete for the last
    /// place with such rules, among which is its own for the other kind of traffic.
    fn never_blocks(&self) -> bool {
        matches!(self, Self::Own | Self::MayAccept | Self::Other)
    }
}

/// The edits that put the accept rule in its place. Inserting first leaves no gap.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Repair {
    pub(super) insert: Option<Position>,
    /// A copy that may override later rules. It is the first in its chain, also after `insert`.
    pub(super) delete: Option<Position>,
}

/// Where the firewall would block all remaining packets without the accept rule, if it would.
/// `drops` is the policy of the chain `base`.
pub(super) fn place(chains: &Chains, base: &str, drops: bool) -> Option<Position> {
    match follow(chains, base, false, &mut Walk::default()) {
        End::Accepted => None,
        End::Returned { index } => drops.then(|| (base.into(), index)),
        End::Blocked { chain, index, .. } => Some((chain.into(), index)),
    }
}

/// The edits for an accept rule that belongs just before `wanted`, or is not needed. Rules may
/// have been appended behind it, as when ufw is enabled on a machine with Docker.
pub(super) fn repair(chains: &Chains, base: &str, wanted: Option<Position>) -> Repair {
    // At the end of `base` it may stay, since reloads lift the policy for a moment.
    let (chain, end) = wanted.clone().unwrap_or((base.into(), usize::MAX));
    let steps = chains.get(&chain).map_or(&[][..], Vec::as_slice);
    let before = steps.iter().enumerate().take(end).rev();
    let in_place: Vec<_> = before
        .take_while(|(_, step)| step.never_blocks())
        .filter(|(_, step)| **step == Step::Own)
        .map(|(index, _)| (chain.clone(), index))
        .collect();
    let mut walk = Walk::default();
    follow(chains, base, false, &mut walk);
    Repair {
        insert: wanted.filter(|_| in_place.is_empty()),
        delete: walk.first_own.filter(|own| !in_place.contains(own)),
    }
}

#[derive(Default)]
struct Walk<'a> {
    visited: BTreeSet<&'a str>,
    /// The first accept rule of the agent that the walk passed.
    first_own: Option<Position>,
}

/// The end of a packet that matches no condition.
enum End<'a> {
    Accepted,
    Returned {
        index: usize,
    },
    Blocked {
        chain: &'a str,
        index: usize,
        may_pass: bool,
    },
}

fn follow<'a>(
    chains: &'a Chains,
    chain: &'a str,
    has_caller: bool,
    walk: &mut Walk<'a>,
) -> End<'a> {
    // The walk gets to a chain again only if that chain has returned.
    let steps = chains.get(chain).filter(|_| walk.visited.insert(chain));
    let steps = steps.map_or(&[][..], Vec::as_slice);
    let mut may_pass = false;
    for (index, step) in steps.iter().enumerate() {
        let blocked_here = End::Blocked {
            chain,
            index,
            may_pass,
        };
        match step {
            Step::Own => _ = walk.first_own.get_or_insert((chain.into(), index)),
            Step::Always(Verdict::Accept) => return End::Accepted,
            Step::Always(Verdict::Drop) => return blocked_here,
            Step::Always(Verdict::Return) => return End::Returned { index },
            Step::Always(call @ (Verdict::Jump(target) | Verdict::Goto(target))) => {
                let is_jump = matches!(call, Verdict::Jump(_));
                match follow(chains, target, has_caller || is_jump, walk) {
                    End::Returned { .. } if is_jump => may_pass = true,
                    End::Returned { .. } => return End::Returned { index },
                    // Specific rules share a chain that only logs and blocks. An accept rule in it
                    // would disable them.
                    End::Blocked {
                        may_pass: false, ..
                    } => return blocked_here,
                    end => return end,
                }
            }
            // The rest of the chain applies to selected packets, so a drop there is deliberate.
            Step::MayReturn if has_caller => return End::Returned { index },
            Step::MayAccept | Step::MayCall | Step::MayReturn => may_pass = true,
            Step::MayBlock | Step::Other => {}
        }
    }
    End::Returned { index: steps.len() }
}
