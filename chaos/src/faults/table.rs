//! The faults of the store's scenarios: whom each hits, and with what.

use harness::cluster::Effect::{
    self, Deaf, DropLargeOutbound, FullDisk, HungDisk, Isolate, Kill, Mute, Pause, PowerLoss,
    SlowLink, SlowSyncs,
};

use super::gray::{SLOW_LINK_KBIT, SLOW_SYNC};
use super::membership::Leaving;
use Action::{Flap, HandOver, Hold, Replace, ReplaceAmidCrash, Stall, Tear};
use Victim::{All, AllButAny, Any, Follower, Leader, LeaderSide};

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    /// Its name in scenarios and histories.
    pub name: &'static str,
    pub(crate) victim: Victim,
    pub(crate) action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// A random member.
    Any,
    Leader,
    /// A random member that does not lead.
    Follower,
    /// The leader with a minority, if there is one.
    LeaderSide,
    AllButAny,
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The effect stays on.
    Hold(Effect),
    /// SIGKILL, and the log ends in a half-written record.
    Tear,
    /// Whoever leads is isolated and reconnected many times a second.
    Flap,
    /// The victim is paused again and again.
    Stall,
    /// The leader hands over to the victim.
    HandOver,
    /// A new member takes the victim's place.
    Replace(Leaving),
    /// The same, and the leader is killed meanwhile.
    ReplaceAmidCrash,
}

const fn row(name: &'static str, victim: Victim, action: Action) -> Fault {
    Fault {
        name,
        victim,
        action,
    }
}

/// The faults under which a member keeps running and works badly.
pub(crate) const GRAY_FAULTS: &[Fault] = &[
    row("hung-disk", Leader, Hold(HungDisk)),
    row("slow-sync", Leader, Hold(SlowSyncs(SLOW_SYNC))),
    row("slow-sync-all", All, Hold(SlowSyncs(SLOW_SYNC))),
    row("mtu-black-hole", Leader, Hold(DropLargeOutbound)),
    row("slow-link", Leader, Hold(SlowLink(SLOW_LINK_KBIT))),
    row("stalls", Leader, Stall),
];

/// All other faults. A seed shuffles them from this order.
pub(crate) const FAULTS: &[Fault] = &[
    row("kill-one", Any, Hold(Kill)),
    row("kill-leader", Leader, Hold(Kill)),
    row("kill-all", All, Hold(Kill)),
    row("pause-one", Any, Hold(Pause)),
    row("pause-leader", Leader, Hold(Pause)),
    row("pause-majority", AllButAny, Hold(Pause)),
    row("isolate-leader", Leader, Hold(Isolate)),
    row("isolate-one", Any, Hold(Isolate)),
    row("split-halves", LeaderSide, Hold(Isolate)),
    row("mute-leader", Leader, Hold(Mute)),
    row("mute-one", Any, Hold(Mute)),
    row("deaf-leader", Leader, Hold(Deaf)),
    row("deaf-one", Any, Hold(Deaf)),
    row("flapping", Leader, Flap),
    row("disk-full", Any, Hold(FullDisk)),
    row("torn-tail", Any, Tear),
    row("power-one", Any, Hold(PowerLoss)),
    row("power-all", All, Hold(PowerLoss)),
    row("move-leader", Follower, HandOver),
    row("replace-one", Any, Replace(Leaving::Alive)),
    row("replace-leader", Leader, Replace(Leaving::Alive)),
    row("replace-dead", Any, Replace(Leaving::Dead)),
    row("replace-amid-crash", Any, ReplaceAmidCrash),
];

impl Victim {
    /// Its places among `members`, of which `any` is a random one.
    pub(super) fn among(self, mut members: Vec<usize>, any: usize, leader: usize) -> Vec<usize> {
        match self {
            Any => vec![any],
            Leader => vec![leader],
            Follower => Vec::from_iter([any].into_iter().chain(members).find(|one| *one != leader)),
            LeaderSide => {
                members.retain(|member| *member != leader);
                let mut minority = vec![leader];
                while minority.len() + 2 < members.len() {
                    minority.extend(members.pop());
                }
                minority
            }
            AllButAny => members.into_iter().filter(|one| *one != any).collect(),
            All => members,
        }
    }
}

impl Fault {
    /// Whether it cuts links or makes them work badly.
    pub(crate) fn needs_networks(self) -> bool {
        matches!(
            self.action,
            Hold(Isolate | Mute | Deaf | DropLargeOutbound | SlowLink(_)) | Flap
        )
    }

    /// Whether it cannot be injected into a single member.
    pub(crate) fn needs_peer(self) -> bool {
        self.needs_networks() || self.needs_spare() || matches!(self.victim, Follower | AllButAny)
    }

    /// Whether a place is needed where a new member can join.
    pub(crate) fn needs_spare(self) -> bool {
        matches!(self.action, Replace(_) | ReplaceAmidCrash)
    }

    /// Whether it is over as soon as it has struck: nothing has to be healed.
    pub(crate) fn is_over(self) -> bool {
        self.needs_spare() || self.action == HandOver
    }

    /// Whether it slows all members alike.
    pub(super) fn is_slowdown(self) -> bool {
        matches!((self.victim, self.action), (All, Hold(SlowSyncs(_))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_never_the_leader() {
        assert_eq!(Follower.among(vec![0, 1, 2], 2, 0), [2]);
        assert_eq!(Follower.among(vec![0, 1, 2], 0, 0), [1]);
    }
}
