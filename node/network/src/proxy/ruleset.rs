//! The Services of one family, and the transactions that take the kernel from the previous state
//! to the current one. The work for a change depends on the changed Services only.

use std::collections::{BTreeMap, HashMap};

use client::Key;
use jiff::Timestamp;

use super::endpoints::Endpoints;
use super::layout::{self, Ranges};
use super::service::{Backend, Frontend};
use crate::network::Family;
use crate::network::nft::{Object, Table, Transaction};

/// A Service's claim on a frontend. Of several, the kind decides, then the Service's age, so that
/// all nodes agree and a newcomer cannot take over an address.
struct Claim {
    created: Option<Timestamp>,
    service: Key,
    backend: Backend,
}

/// A transaction, and the UDP frontends that it changes with the endpoints that still serve them.
pub(super) struct Update {
    pub(super) transaction: Transaction<'static>,
    pub(super) udp: BTreeMap<Frontend, Endpoints>,
}

/// An update before it is encoded. The objects are sorted.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Changes {
    pub(super) added: Vec<Object>,
    pub(super) removed: Vec<Object>,
    udp: BTreeMap<Frontend, Endpoints>,
}

pub(super) struct Ruleset {
    family: Family,
    frontends: HashMap<Key, Vec<Frontend>>,
    /// The winner first; never empty.
    claims: BTreeMap<Frontend, Vec<Claim>>,
    /// The frontends that were touched since the last update, with the backend that they had then.
    touched: BTreeMap<Frontend, Option<Backend>>,
    /// The number of users of each shared object in the kernel.
    shared: BTreeMap<Object, isize>,
}

impl Ruleset {
    pub(super) fn new(family: Family) -> Self {
        Self {
            family,
            frontends: HashMap::new(),
            claims: BTreeMap::new(),
            touched: BTreeMap::new(),
            shared: BTreeMap::new(),
        }
    }

    pub(super) fn table(&self) -> Table<'static> {
        layout::table(self.family)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    fn winner(&self, frontend: &Frontend) -> Option<&Backend> {
        Some(&self.claims.get(frontend)?.first()?.backend)
    }

    /// The claims on a frontend, to be changed.
    fn touch(&mut self, frontend: Frontend) -> &mut Vec<Claim> {
        let current = self.winner(&frontend).cloned();
        self.touched.entry(frontend).or_insert(current);
        self.claims.entry(frontend).or_default()
    }

    /// Replaces a Service's frontends with those of `frontends` that are of this family. Returns
    /// another Service that claims one of them too.
    pub(super) fn set(
        &mut self,
        service: &Key,
        created: Option<Timestamp>,
        frontends: &BTreeMap<Frontend, Backend>,
    ) -> Option<Key> {
        for frontend in self.frontends.remove(service).unwrap_or_default() {
            let claims = self.touch(frontend);
            claims.retain(|claim| claim.service != *service);
            if claims.is_empty() {
                self.claims.remove(&frontend);
            }
        }
        let (mut own, mut rival) = (Vec::new(), None);
        for (frontend, backend) in frontends {
            if !self.family.has(frontend.address) {
                continue;
            }
            own.push(*frontend);
            let claims = self.touch(*frontend);
            rival = rival.or_else(|| Some(claims.first()?.service.clone()));
            claims.reserve_exact(1);
            claims.push(Claim {
                created,
                service: service.clone(),
                backend: backend.clone(),
            });
            claims.sort_by_key(|claim| (claim.backend.kind, claim.created, claim.service.clone()));
        }
        if !own.is_empty() {
            self.frontends.insert(service.clone(), own);
        }
        rival
    }

    /// The changes since the last update, which must have been applied.
    pub(super) fn diff(&mut self) -> Update {
        let Changes {
            added,
            removed,
            udp,
        } = self.take_changes();
        let mut transaction = Transaction::new(self.table());
        removed.iter().rev().for_each(|it| transaction.delete(it));
        added.iter().for_each(|it| transaction.add(it));
        Update { transaction, udp }
    }

    pub(super) fn take_changes(&mut self) -> Changes {
        let mut udp = BTreeMap::new();
        let mut delta = BTreeMap::<Object, isize>::new();
        for (frontend, old) in std::mem::take(&mut self.touched) {
            let new = self.winner(&frontend);
            if old.as_ref() == new {
                continue;
            }
            udp.extend(serving(frontend, old.as_ref(), new));
            for (backend, step) in [(old.as_ref(), -1), (new, 1)] {
                for object in backend.iter().flat_map(|it| layout::objects(frontend, it)) {
                    *delta.entry(object).or_default() += step;
                }
            }
        }
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for (object, step) in delta.into_iter().filter(|(_, step)| *step != 0) {
            match (self.count(&object, step), step > 0) {
                (true, true) => added.push(object),
                (true, false) => removed.push(object),
                (false, _) => {}
            }
        }
        Changes {
            added,
            removed,
            udp,
        }
    }

    /// Replaces the table, whatever state it is in.
    pub(super) fn reload(&mut self, ranges: &Ranges) -> Update {
        let mut udp = BTreeMap::new();
        for (frontend, old) in std::mem::take(&mut self.touched) {
            udp.extend(serving(frontend, old.as_ref(), None));
        }
        self.shared.clear();
        let winners =
            (self.claims.iter()).map(|(frontend, claims)| (*frontend, &claims[0].backend));
        udp.extend((winners.clone()).filter_map(|(it, backend)| serving(it, None, Some(backend))));
        // Two passes, so that the elements of all Services are held only in their encoded form.
        let objects = winners.flat_map(|(frontend, backend)| layout::objects(frontend, backend));
        for object in objects.clone().filter(layout::is_shared) {
            *self.shared.entry(object).or_default() += 1;
        }
        let mut transaction = Transaction::replacing(self.table());
        let base = layout::base(self.family, ranges);
        for object in base.iter().chain(self.shared.keys()) {
            transaction.add(object);
        }
        for object in objects.filter(|object| !layout::is_shared(object)) {
            transaction.add(&object);
        }
        Update { transaction, udp }
    }

    /// Counts users of an object. Returns whether it thereby appears or disappears.
    fn count(&mut self, object: &Object, step: isize) -> bool {
        if !layout::is_shared(object) {
            return true;
        }
        let before = self.shared.remove(object).unwrap_or(0);
        if before + step > 0 {
            self.shared.insert(object.clone(), before + step);
        }
        before == 0 || before + step == 0
    }
}

/// For a UDP frontend, the endpoints whose flows stay valid.
fn serving(
    frontend: Frontend,
    old: Option<&Backend>,
    new: Option<&Backend>,
) -> Option<(Frontend, Endpoints)> {
    let endpoints = match new {
        Some(new) => new.serving.clone()?,
        None => old?.serving.as_ref().map(|_| Endpoints::default())?,
    };
    Some((frontend, endpoints))
}
