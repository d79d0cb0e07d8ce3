//! Who is woken by which change.
//!
//! Most watchers of a large cluster are kubelets, which want the pods of their node and a few single objects. They
//! have bells of their own, so that a change wakes those whom it is for, and not thousands.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use api::resources::Label;
use seams::lock;
use tokio::sync::watch;

use super::collection::Change;

/// So many changes after which all are woken: nobody's place may fall out of the ring of changes unseen.
const ALL_AFTER: usize = 1024;

/// What a watcher has to be woken for.
#[derive(Debug, Clone)]
pub enum Interest {
    /// Every change.
    All,
    /// Changes of one object, by its key.
    Object(String),
    /// Changes of objects that have this value in the indexed one of the resource's fields.
    Field(&'static [Label], String),
}

/// The bells of those who want little.
#[derive(Default)]
pub struct Bells(Mutex<Few>);

#[derive(Default)]
struct Few {
    objects: Rings,
    /// By the value of the indexed field.
    fields: Rings,
    labels: &'static [Label],
    changes: usize,
}

type Rings = HashMap<String, watch::Sender<u64>>;

impl Bells {
    /// A bell that rings for this interest; none if it is for everything.
    pub fn of(&self, interest: Interest) -> Option<watch::Receiver<u64>> {
        let mut few = self.few();
        let (rings, key) = match interest {
            Interest::All => return None,
            Interest::Object(key) => (&mut few.objects, key),
            Interest::Field(labels, value) => {
                few.labels = labels;
                (&mut few.fields, value)
            }
        };
        Some(rings.entry(key).or_default().subscribe())
    }

    /// Whether anybody has one.
    pub fn is_empty(&self) -> bool {
        let few = self.few();
        few.objects.is_empty() && few.fields.is_empty()
    }

    /// Rings for changes that are in the ring now.
    pub fn ring(&self, changes: &[Arc<Change>], version: u64) {
        let mut few = self.few();
        few.changes += changes.len();
        // The fields of an unreadable object are unknown.
        if few.changes >= ALL_AFTER || changes.iter().any(|change| !change.is_readable()) {
            few.ring_all(version);
            return;
        }
        let field = indexed(few.labels);
        for change in changes {
            ring(&few.objects, &change.key, version);
            let Some(field) = field else { continue };
            let objects = [&change.before, &change.now].into_iter().flatten();
            let mut values = objects.map(|object| object.selectable(few.labels).field(field));
            let (first, second) = (values.next(), values.next());
            for value in first.into_iter().chain(second.filter(|_| second != first)) {
                ring(&few.fields, value, version);
            }
        }
    }

    /// Rings all: the past is gone, or long.
    pub fn ring_all(&self, version: u64) {
        self.few().ring_all(version);
    }

    fn few(&self) -> MutexGuard<'_, Few> {
        lock(&self.0)
    }
}

/// The key of the field that lists and watches are often by.
pub fn indexed(labels: &'static [Label]) -> Option<&'static str> {
    let found = labels.iter().find(|label| label.indexed);
    found.map(|label| label.key)
}

impl Few {
    fn ring_all(&mut self, version: u64) {
        self.changes = 0;
        for rings in [&mut self.objects, &mut self.fields] {
            // Whoever asks for a bell does so under the same lock.
            rings.retain(|_, ring| ring.receiver_count() > 0);
            rings.values().for_each(|ring| {
                ring.send_replace(version);
            });
        }
    }
}

fn ring(rings: &Rings, key: &str, version: u64) {
    if let Some(ring) = rings.get(key) {
        ring.send_replace(version);
    }
}
