//! The sets of peers' addresses. They are hash sets that all policies share, and only those are
//! loaded that the policies of local pods use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use network_policy::{Changes, Member, NamedPort, Peers, PodSet, SetId, State};

use crate::network::Family;
use crate::network::nft::{Field, Object, SetKind, Transaction, Tuple};

/// With more noted members, the whole set is compared instead.
const MAX_NOTED: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    Address,
    AddressAndPort,
}

#[derive(Clone, Default)]
pub(super) struct PeerSets {
    sets: BTreeMap<SetId, PeerSet>,
    /// The sets that may differ from the state: in these members, or with `None` in any.
    stale: BTreeMap<SetId, Option<Vec<Member>>>,
}

#[derive(Clone)]
struct PeerSet {
    key: Key,
    users: usize,
    /// As in the kernel.
    members: BTreeSet<Member>,
}

impl Key {
    pub(super) fn fields(self, ip: Family) -> Vec<Field> {
        match self {
            Self::Address => vec![Field::Destination(ip)],
            Self::AddressAndPort => vec![Field::Destination(ip), Field::DestinationPort],
        }
    }
}

pub(super) fn set_name(id: SetId, ip: Family) -> String {
    format!("peers-{id}-{ip}")
}

impl PeerSets {
    fn contains(&self, id: SetId, member: Member) -> bool {
        self.sets
            .get(&id)
            .is_some_and(|set| set.members.contains(&member))
    }

    pub(super) fn note(&mut self, changes: &Changes) {
        if changes.snapshot {
            self.stale = self.sets.keys().map(|id| (*id, None)).collect();
        }
        for (id, members) in &changes.sets {
            if !self.sets.contains_key(id) {
                continue;
            }
            let stale = self.stale.entry(*id).or_insert(Some(Vec::new()));
            match stale {
                Some(noted) if noted.len() + members.len() <= MAX_NOTED => {
                    noted.extend(members.keys())
                }
                _ => *stale = None,
            }
        }
    }

    /// Counts a user. The first creates the set, which [`Self::update_members`] then fills.
    pub(super) fn acquire(
        &mut self,
        id: SetId,
        key: Key,
        families: &[Family],
        transaction: &mut Transaction,
    ) {
        let set = self.sets.entry(id).or_insert(PeerSet {
            key,
            users: 0,
            members: BTreeSet::new(),
        });
        set.users += 1;
        if set.users == 1 {
            families
                .iter()
                .for_each(|ip| transaction.add(&declaration(id, key, *ip)));
            self.stale.insert(id, None);
        }
    }

    /// The last user deletes the set; no rule may refer to it any more.
    pub(super) fn release(
        &mut self,
        id: SetId,
        families: &[Family],
        transaction: &mut Transaction,
    ) {
        let Some(set) = self.sets.get_mut(&id) else {
            return;
        };
        set.users -= 1;
        if set.users == 0 {
            set.members
                .iter()
                .for_each(|member| transaction.forget(&element(id, *member)));
            families
                .iter()
                .for_each(|ip| transaction.delete(&declaration(id, set.key, *ip)));
            self.sets.remove(&id);
        }
    }

    /// Returns whether a member was removed.
    pub(super) fn update_members(
        &mut self,
        state: &State,
        families: &[Family],
        transaction: &mut Transaction,
    ) -> bool {
        let (empty, mut has_removed) = (BTreeSet::new(), false);
        for (id, noted) in std::mem::take(&mut self.stale) {
            let Some(set) = self.sets.get_mut(&id) else {
                continue;
            };
            let wanted = state.sets.get(&id).unwrap_or(&empty);
            let all = || wanted.symmetric_difference(&set.members).copied().collect();
            let mut candidates: Vec<Member> = noted.unwrap_or_else(all);
            candidates.retain(|member| families.contains(&Family::of(member.address)));
            for member in candidates {
                if wanted.contains(&member) {
                    if set.members.insert(member) {
                        transaction.add(&element(id, member));
                    }
                } else if set.members.remove(&member) {
                    transaction.delete(&element(id, member));
                    has_removed = true;
                }
            }
        }
        has_removed
    }
}

impl Peers for PeerSets {
    fn has_address(&self, pods: &PodSet, address: IpAddr) -> bool {
        self.contains(pods.id(), address.into())
    }

    fn has_port(&self, pods: &PodSet, name: &NamedPort, address: IpAddr, number: u16) -> bool {
        let port = Some(number);
        self.contains(pods.port_id(name), Member { address, port })
    }
}

fn declaration(id: SetId, key: Key, ip: Family) -> Object {
    Object::set(&set_name(id, ip), key.fields(ip), SetKind::Plain)
}

fn element(id: SetId, Member { address, port }: Member) -> Object {
    let key = port.into_iter().fold(Tuple::from(address), Tuple::port);
    Object::element(&set_name(id, Family::of(address)), key, None)
}
