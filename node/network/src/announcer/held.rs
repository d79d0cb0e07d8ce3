//! The addresses that a node answers for, and its right to do so: a pure state.
//!
//! A node that is cut off from the API does not hear that its addresses went to another one. It hears that
//! one's claims, though, and then says nothing until the API has said whose they are. So load balancers
//! go on while no master is up, and two nodes answer for the same address for a moment at most.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use client::Key;
use tokio::time::Instant;

/// How often a new address is claimed: frames get lost.
const CLAIMS: u8 = 5;

/// Who claims an address that is not its own is answered by a claim, but not more often (RFC 5227, 2.4).
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);

/// The addresses, each with the Service whose it is.
#[derive(Debug, Default)]
pub(super) struct Held(BTreeMap<IpAddr, Address>);

#[derive(Debug)]
struct Address {
    service: Key,
    /// How many claims are still to be made.
    claims: u8,
    right: Right,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Right {
    /// As far as anybody said.
    Undisputed,
    /// Somebody else claimed it.
    Disputed,
    /// It was disputed until then.
    Confirmed(Instant),
}

impl Held {
    /// Takes what the API says; yields what is new.
    pub(super) fn hold(&mut self, given: BTreeMap<IpAddr, Key>) -> Vec<(IpAddr, Key)> {
        self.0
            .retain(|address, held| given.get(address) == Some(&held.service));
        let mut new = Vec::new();
        for (address, service) in given {
            self.0.entry(address).or_insert_with(|| {
                new.push((address, service.clone()));
                Address {
                    service,
                    claims: CLAIMS,
                    right: Right::Undisputed,
                }
            });
        }
        new
    }

    /// There are none.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.0.keys().copied()
    }

    /// Whether questions for an address are answered.
    pub(super) fn answers(&self, address: IpAddr) -> bool {
        let held = self.0.get(&address);
        held.is_some_and(|held| held.right != Right::Disputed)
    }

    /// Somebody else claims an address.
    pub(super) fn dispute(&mut self, address: IpAddr, now: Instant) {
        if let Some(held) = self.0.get_mut(&address) {
            let is_settled =
                matches!(held.right, Right::Confirmed(at) if now - at < DEFEND_INTERVAL);
            if !is_settled {
                held.right = Right::Disputed;
            }
        }
    }

    /// An address of which it must be asked whose it is.
    pub(super) fn disputed(&self) -> Option<(IpAddr, Key)> {
        let mut all = self.0.iter();
        let disputed = all.find(|(_, held)| held.right == Right::Disputed);
        disputed.map(|(address, held)| (*address, held.service.clone()))
    }

    /// The API says that an address is this node's.
    pub(super) fn confirm(&mut self, address: IpAddr, now: Instant) {
        if let Some(held) = self.0.get_mut(&address) {
            held.right = Right::Confirmed(now);
            held.claims = CLAIMS;
        }
    }

    /// Claims addresses anew: their neighbours may not know where they are.
    pub(super) fn claim_again(&mut self, is_meant: impl Fn(IpAddr) -> bool) {
        for (address, held) in &mut self.0 {
            if is_meant(*address) {
                held.claims = CLAIMS;
            }
        }
    }

    /// The addresses that are to be claimed now.
    pub(super) fn claims(&mut self) -> Vec<IpAddr> {
        let mut due = Vec::new();
        for (address, held) in &mut self.0 {
            if held.claims > 0 && held.right != Right::Disputed {
                held.claims -= 1;
                due.push(*address);
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(addresses: &[&str]) -> BTreeMap<IpAddr, Key> {
        let service = Key::new("default", "web");
        let given = addresses.iter().map(|text| text.parse().unwrap());
        given.map(|address| (address, service.clone())).collect()
    }

    #[test]
    fn an_address_is_claimed_a_few_times_and_answered_for_until_it_goes() {
        let mut held = Held::default();
        let address: IpAddr = "192.0.2.10".parse().unwrap();
        assert_eq!(held.hold(given(&["192.0.2.10"])).len(), 1);
        assert_eq!(held.hold(given(&["192.0.2.10"])), []);
        for _ in 0..CLAIMS {
            assert_eq!(held.claims(), [address]);
        }
        assert_eq!(held.claims(), [] as [IpAddr; 0]);
        assert!(held.answers(address));
        held.hold(given(&[]));
        assert!(!held.answers(address));
    }

    #[test]
    fn who_hears_another_claim_is_silent_until_the_api_says_whose_it_is() {
        let mut held = Held::default();
        let address: IpAddr = "192.0.2.10".parse().unwrap();
        held.hold(given(&["192.0.2.10"]));
        let now = Instant::now();
        held.dispute(address, now);
        assert!(!held.answers(address) && held.claims().is_empty());
        assert_eq!(held.disputed().unwrap().0, address);
        // Who merely says the same again knows no more than before.
        held.hold(given(&["192.0.2.10"]));
        assert!(!held.answers(address));

        held.confirm(address, now);
        assert!(held.answers(address) && held.disputed().is_none());
        assert_eq!(held.claims(), [address]);
        held.dispute(address, now + DEFEND_INTERVAL / 2);
        assert!(held.answers(address), "nobody is silenced by claims alone");
        held.dispute(address, now + DEFEND_INTERVAL);
        assert!(!held.answers(address));
    }
}
