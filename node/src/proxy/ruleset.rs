//! The Services of one family, and the `nft` scripts that take the kernel from the previous state
//! to the current one. The work for a change depends on the changed Services only.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write;

use client::Key;
use jiff::Timestamp;

use super::endpoints::Endpoints;
use super::layout::{self, Element, Object, Ranges};
use super::service::{Backend, Frontend};
use crate::network::Family;
use crate::network::nft::Table;

/// A Service's claim on a frontend. Of several, the kind decides, then the Service's age, so that
/// all nodes agree and a newcomer cannot take over an address.
struct Claim {
    created: Option<Timestamp>,
    service: Key,
    backend: Backend,
}

/// A transaction, and the UDP frontends that it changes with the endpoints that still serve them.
#[derive(Default)]
pub(super) struct Update {
    pub(super) script: String,
    pub(super) udp: BTreeMap<Frontend, Endpoints>,
}

pub(super) struct Ruleset {
    family: Family,
    frontends: HashMap<Key, Vec<Frontend>>,
    /// The winner first; never empty.
    claims: BTreeMap<Frontend, Vec<Claim>>,
    /// The frontends that were touched since the last script, with the backend that they had then.
    touched: BTreeMap<Frontend, Option<Backend>>,
    /// The number of users of each chain, set and hairpin address in the kernel.
    shared: BTreeMap<Object, isize>,
    /// Deletions of slots, held back for one transaction: a packet that is between its two lookups
    /// during a commit still selects among the old number of endpoints.
    deferred: String,
}

impl Ruleset {
    pub(super) fn new(family: Family) -> Self {
        Self {
            family,
            frontends: HashMap::new(),
            claims: BTreeMap::new(),
            touched: BTreeMap::new(),
            shared: BTreeMap::new(),
            deferred: String::new(),
        }
    }

    pub(super) fn table(&self) -> Table {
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

    /// The changes since the last update, which must have been applied. The script is empty if
    /// there are none.
    pub(super) fn diff(&mut self) -> Update {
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
        let script = match added.is_empty() && removed.is_empty() {
            true => String::new(),
            false => self.script(&added, &removed),
        };
        Update { script, udp }
    }

    /// Replaces the table, whatever state it is in.
    pub(super) fn reload(&mut self, ranges: &Ranges) -> Update {
        let table = self.table();
        let mut script = table.replacement(&layout::base(self.family, ranges));
        let mut udp = BTreeMap::new();
        for (frontend, old) in std::mem::take(&mut self.touched) {
            udp.extend(serving(frontend, old.as_ref(), None));
        }
        self.shared.clear();
        self.deferred.clear();
        // One command per map: `nft` needs far less time and memory than with one per element.
        let mut elements = BTreeMap::<String, String>::new();
        for (frontend, claims) in &self.claims {
            let backend = &claims[0].backend;
            udp.extend(serving(*frontend, None, Some(backend)));
            for object in layout::objects(*frontend, backend) {
                match object {
                    Object::Slot(element) | Object::Verdict(element) => {
                        append(&mut elements, &element);
                    }
                    shared => *self.shared.entry(shared).or_default() += 1,
                }
            }
        }
        script += &additions(table, self.shared.keys(), elements);
        Update { script, udp }
    }

    /// Counts users of an object. Returns whether it thereby appears or disappears.
    fn count(&mut self, object: &Object, step: isize) -> bool {
        if matches!(object, Object::Slot(_) | Object::Verdict(_)) {
            return true;
        }
        let before = self.shared.remove(object).unwrap_or(0);
        if before + step > 0 {
            self.shared.insert(object.clone(), before + step);
        }
        before == 0 || before + step == 0
    }

    /// Both lists are sorted.
    fn script(&mut self, added: &[Object], removed: &[Object]) -> String {
        let table = self.table();
        let refilled = added.iter().filter_map(|object| match object {
            Object::Slot(slot) => Some((&slot.set, &slot.key)),
            _ => None,
        });
        let refilled: BTreeSet<_> = refilled.collect();
        let mut script = std::mem::take(&mut self.deferred);
        let mut last = String::new();
        for object in removed.iter().rev() {
            let element = |it: &Element| format!("element {table} {} {{ {} }}", it.set, it.key);
            let (part, what) = match object {
                Object::Slot(slot) if !refilled.contains(&(&slot.set, &slot.key)) => {
                    (&mut self.deferred, element(slot))
                }
                Object::Slot(it) | Object::Verdict(it) | Object::Hairpin(it) => {
                    (&mut script, element(it))
                }
                Object::Chain { name, .. } => (&mut last, format!("chain {table} {name}")),
                Object::Set { name, .. } => (&mut last, format!("set {table} {name}")),
            };
            let _ = writeln!(part, "delete {what}");
        }
        script + &additions(table, added, BTreeMap::new()) + &last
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

fn append(elements: &mut BTreeMap<String, String>, element: &Element) {
    let text = elements.entry(element.set.clone()).or_default();
    let _ = match &element.value {
        Some(value) => writeln!(text, "{} : {value},", element.key),
        None => writeln!(text, "{},", element.key),
    };
}

/// The commands that add sorted `objects`, and then `elements`.
fn additions<'a>(
    table: Table,
    objects: impl IntoIterator<Item = &'a Object>,
    mut elements: BTreeMap<String, String>,
) -> String {
    let mut script = String::new();
    for object in objects {
        match object {
            Object::Set { name, definition } => {
                let _ = writeln!(script, "add set {table} {name} {{ {definition} }}");
            }
            Object::Chain { name, rules, .. } => {
                let _ = writeln!(script, "add chain {table} {name}");
                for rule in rules {
                    let _ = writeln!(script, "add rule {table} {name} {rule}");
                }
            }
            Object::Slot(it) | Object::Verdict(it) | Object::Hairpin(it) => {
                append(&mut elements, it);
            }
        }
    }
    for (set, text) in elements {
        let _ = writeln!(script, "add element {table} {set} {{\n{text}}}");
    }
    script
}
