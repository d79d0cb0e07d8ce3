//! Fair queuing between namespaces, by virtual time: the namespace that has used the least time is next.
//!
//! The cost of an item is known only afterwards, and is then [charged](FairQueue::charge). Without charges, as in a
//! simulation, the namespaces take turns. Time that a namespace does not use is not saved up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The least that an item costs.
const TURN: Duration = Duration::from_micros(100);
/// The most that a namespace can owe. It bounds the wait for its next turn, also if a stall of the process was charged.
const DEBT_MAX: Duration = Duration::from_secs(10);

/// The virtual time of a namespace's next turn, and a number that keeps equal times in the order of arrival.
type Turn = (Duration, u64);

/// Items of several namespaces. Those of one namespace come in the order of their ranks, which must be distinct.
#[derive(Debug)]
pub struct FairQueue<R, T> {
    /// The namespaces in `waiting` and in `owing`.
    flows: BTreeMap<Arc<str>, Flow<R, T>>,
    waiting: BTreeMap<Turn, Arc<str>>,
    /// The namespaces without items whose next turn is still ahead.
    owing: BTreeSet<(Turn, Arc<str>)>,
    /// The virtual time of the latest turn.
    clock: Duration,
    arrivals: u64,
    len: usize,
}

#[derive(Debug)]
struct Flow<R, T> {
    turn: Turn,
    items: BTreeMap<R, T>,
}

impl<R, T> Default for FairQueue<R, T> {
    fn default() -> Self {
        Self {
            flows: BTreeMap::new(),
            waiting: BTreeMap::new(),
            owing: BTreeSet::new(),
            clock: Duration::ZERO,
            arrivals: 0,
            len: 0,
        }
    }
}

impl<R: Ord, T> FairQueue<R, T> {
    /// The number of items.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it has no items.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All items, in no useful order.
    pub fn iter(&self) -> impl Iterator<Item = (&R, &T)> {
        self.flows.values().flat_map(|flow| &flow.items)
    }

    /// The rank of a namespace's next item.
    pub fn first_rank(&self, namespace: &str) -> Option<&R> {
        self.flows.get(namespace)?.items.keys().next()
    }

    /// Adds an item.
    pub fn insert(&mut self, namespace: &str, rank: R, item: T) {
        self.len += 1;
        if let Some(flow) = self.flows.get_mut(namespace)
            && !flow.items.is_empty()
        {
            flow.items.insert(rank, item);
            return;
        }
        let (namespace, mut flow) = self.detach(namespace);
        flow.items.insert(rank, item);
        flow.turn = self.turn_at(flow.turn.0.max(self.clock + TURN));
        self.attach(namespace, flow);
    }

    /// Removes an item at no cost to its namespace.
    pub fn remove(&mut self, namespace: &str, rank: &R) -> Option<T> {
        let item = self.flows.get_mut(namespace)?.items.remove(rank)?;
        self.len -= 1;
        let (namespace, flow) = self.detach(namespace);
        self.attach(namespace, flow);
        Some(item)
    }

    /// Takes the next item of the first namespace that is eligible. The others keep their places.
    pub fn pop(&mut self, is_eligible: impl Fn(&str) -> bool) -> Option<T> {
        let namespace = self.waiting.values().find(|one| is_eligible(one))?.clone();
        let (namespace, mut flow) = self.detach(&namespace);
        let (_, item) = flow.items.pop_first()?;
        self.len -= 1;
        self.clock = self.clock.max(flow.turn.0);
        flow.turn = self.turn_at(self.clock + TURN);
        self.attach(namespace, flow);
        // Debts end with the backlog, which also bounds their number.
        while let Some(((due, _), _)) = self.owing.first()
            && (*due <= self.clock || self.is_empty())
            && let Some((_, namespace)) = self.owing.pop_first()
        {
            self.flows.remove(&namespace);
        }
        Some(item)
    }

    /// Postpones a namespace's next turn until each of the others has had as much time.
    pub fn charge(&mut self, namespace: &str, cost: Duration) {
        let (namespace, mut flow) = self.detach(namespace);
        let due = flow.turn.0.max(self.clock) + cost;
        flow.turn.0 = due.min(self.clock + DEBT_MAX);
        self.attach(namespace, flow);
    }

    /// Cancels a namespace's debt: it waits for at most one turn of each other namespace.
    pub fn forgive(&mut self, namespace: &str) {
        // Moving the clock overtakes nobody, so forgiveness without end still leaves the others their turns.
        if let Some(flow) = self.flows.get(namespace) {
            self.clock = self.clock.max(flow.turn.0);
        }
    }

    fn turn_at(&mut self, due: Duration) -> Turn {
        self.arrivals += 1;
        (due, self.arrivals)
    }

    /// Takes a namespace out of all maps, or starts a new one.
    fn detach(&mut self, namespace: &str) -> (Arc<str>, Flow<R, T>) {
        let Some((namespace, flow)) = self.flows.remove_entry(namespace) else {
            let (turn, items) = (self.turn_at(self.clock), BTreeMap::new());
            return (namespace.into(), Flow { turn, items });
        };
        if self.waiting.remove(&flow.turn).is_none() {
            self.owing.remove(&(flow.turn, namespace.clone()));
        }
        (namespace, flow)
    }

    fn attach(&mut self, namespace: Arc<str>, flow: Flow<R, T>) {
        if flow.items.is_empty() {
            self.owing.insert((flow.turn, namespace.clone()));
        } else {
            self.waiting.insert(flow.turn, namespace.clone());
        }
        self.flows.insert(namespace, flow);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each item is the name of its namespace.
    fn backlog(sizes: &[(&'static str, u32)]) -> FairQueue<u32, &'static str> {
        let mut queue = FairQueue::default();
        for &(namespace, size) in sizes {
            (0..size).for_each(|rank| queue.insert(namespace, rank, namespace));
        }
        queue
    }

    fn order(queue: &mut FairQueue<u32, &'static str>, items: usize) -> String {
        (0..items).filter_map(|_| queue.pop(|_| true)).collect()
    }

    #[test]
    fn namespaces_take_turns_and_leave_nothing_behind() {
        let mut queue = backlog(&[("a", 5), ("b", 2), ("c", 1), ("d", 1)]);
        assert_eq!(queue.remove("d", &0), Some("d"));
        assert_eq!(queue.pop(|namespace| namespace == "c"), Some("c"));
        queue.charge("c", DEBT_MAX);
        assert_eq!(order(&mut queue, 10), "ababaaa");
        assert!(queue.is_empty() && queue.flows.is_empty() && queue.owing.is_empty());
    }

    #[test]
    fn a_costly_namespace_gets_the_same_time_in_fewer_turns() {
        let mut queue = backlog(&[("costly", 1000), ("cheap", 1000)]);
        let mut costly_turns = 0;
        for _ in 0..1000 {
            let namespace = queue.pop(|_| true).unwrap();
            let millis = if namespace == "costly" { 1000 } else { 10 };
            queue.charge(namespace, Duration::from_millis(millis));
            costly_turns += u32::from(namespace == "costly");
        }
        assert_eq!(costly_turns, 10);
    }

    #[test]
    fn a_debt_outlasts_an_empty_namespace_unless_it_is_forgiven() {
        let mut queue = backlog(&[("a", 1), ("b", 100)]);
        assert_eq!(order(&mut queue, 1), "a");
        queue.charge("a", DEBT_MAX);
        queue.insert("a", 0, "a");
        assert_eq!(order(&mut queue, 3), "bbb");
        queue.forgive("a");
        assert_eq!(order(&mut queue, 3), "bab");
    }

    #[test]
    fn a_stream_of_new_namespaces_starves_nobody() {
        let mut queue = backlog(&[("old", 1)]);
        queue.charge("old", TURN * 10);
        let is_served = (0..20).any(|n| {
            queue.insert(&n.to_string(), 0, "new");
            queue.pop(|_| true) == Some("old")
        });
        assert!(is_served);
    }
}
