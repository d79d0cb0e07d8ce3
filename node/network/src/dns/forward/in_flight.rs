//! Bounds the queries that wait for other servers, so that dead names cannot starve the others.
//!
//! Identical queries share one lookup, which also ends a forwarding loop. At the limit, a new query
//! evicts one of the client that has the most: the oldest one of that client's busiest domain.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Mutex;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use hickory_proto::rr::Name;
use seams::lock;
use tokio::sync::oneshot;

use crate::dns::message::Answer;

type Lookup = BoxFuture<'static, Option<Answer>>;
/// A client and a domain.
type Flow = (Option<IpAddr>, Name);

pub(super) struct InFlight<K> {
    limit: usize,
    table: Mutex<Table<K>>,
}

struct Table<K> {
    /// Each lookup with the number of queries that wait for it.
    lookups: HashMap<K, (Shared<Lookup>, usize)>,
    /// Each flow's queries in order of arrival. Dropping a sender evicts its query.
    queries: HashMap<Flow, BTreeMap<u64, oneshot::Sender<()>>>,
    len: usize,
    last_id: u64,
}

/// Removes a query from the table when it ends or is cancelled.
struct Guard<'a, K: Eq + Hash> {
    table: &'a Mutex<Table<K>>,
    flow: Flow,
    id: u64,
    key: K,
}

impl<K: Clone + Eq + Hash> InFlight<K> {
    pub(super) fn new(limit: usize) -> Self {
        let table = Mutex::new(Table {
            lookups: HashMap::new(),
            queries: HashMap::new(),
            len: 0,
            last_id: 0,
        });
        Self { limit, table }
    }

    /// The result of `lookup`, or of a running one with the same key. `None` after an eviction.
    pub(super) async fn run(&self, flow: Flow, key: K, lookup: Lookup) -> Option<Answer> {
        let (sender, evicted) = oneshot::channel();
        let (id, lookup) = {
            let mut table = lock(&self.table);
            if table.len >= self.limit {
                table.evict();
            }
            table.len += 1;
            table.last_id += 1;
            let id = table.last_id;
            let queries = table.queries.entry(flow.clone()).or_default();
            queries.insert(id, sender);
            let entry = table.lookups.entry(key.clone());
            let (lookup, waiters) = entry.or_insert_with(|| (lookup.shared(), 0));
            *waiters += 1;
            (id, lookup.clone())
        };
        let _guard = Guard {
            table: &self.table,
            flow,
            id,
            key,
        };
        tokio::select! {
            biased;
            answer = lookup => answer,
            _ = evicted => None,
        }
    }
}

impl<K> Table<K> {
    fn evict(&mut self) {
        let mut of_client = HashMap::<_, usize>::new();
        for ((client, _), all) in &self.queries {
            *of_client.entry(*client).or_default() += all.len();
        }
        let oldest = self.queries.iter().filter_map(|(flow, all)| {
            let load = Reverse((of_client[&flow.0], all.len()));
            Some((load, *all.keys().next()?, flow))
        });
        if let Some((_, id, flow)) = oldest.min() {
            let flow = flow.clone();
            self.remove(&flow, id);
        }
    }

    fn remove(&mut self, flow: &Flow, id: u64) {
        if let Some(queries) = self.queries.get_mut(flow)
            && queries.remove(&id).is_some()
        {
            self.len -= 1;
            if queries.is_empty() {
                self.queries.remove(flow);
            }
        }
    }
}

impl<K: Eq + Hash> Drop for Guard<'_, K> {
    fn drop(&mut self) {
        let mut table = lock(self.table);
        table.remove(&self.flow, self.id);
        if let Some((_, waiters)) = table.lookups.get_mut(&self.key) {
            *waiters -= 1;
            if *waiters == 0 {
                table.lookups.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;
    use crate::dns::tests::name;

    #[tokio::test]
    async fn the_busiest_domain_loses_its_oldest_query_and_nothing_leaks() {
        let in_flight = InFlight::new(4);
        let mut queries = Vec::new();
        for (domain, key) in [("a.", 0), ("b.", 1), ("b.", 2), ("b.", 2), ("c.", 3)] {
            let lookup = std::future::pending().boxed();
            let mut query = Box::pin(in_flight.run((None, name(domain)), key, lookup));
            assert!(poll!(&mut query).is_pending());
            queries.push(query);
        }
        for (index, query) in queries.iter_mut().enumerate() {
            assert_eq!(poll!(query).is_ready(), index == 1, "query {index}");
        }
        let sizes = || {
            let table = lock(&in_flight.table);
            [table.len, table.queries.len(), table.lookups.len()]
        };
        assert_eq!(sizes(), [4, 3, 3]);
        drop(queries);
        assert_eq!(sizes(), [0, 0, 0]);
    }

    #[tokio::test]
    async fn a_client_with_many_domains_evicts_only_its_own_queries() {
        let in_flight = InFlight::new(5);
        let mut queries = Vec::new();
        for key in 0..20 {
            let flow = match key {
                0 | 1 => (Some([10, 0, 0, 1].into()), name("a.")),
                _ => (Some([10, 0, 0, 2].into()), name(&format!("d{key}."))),
            };
            let mut query = Box::pin(in_flight.run(flow, key, std::future::pending().boxed()));
            assert!(poll!(&mut query).is_pending());
            queries.push(query);
        }
        for (index, query) in queries.iter_mut().enumerate() {
            assert_eq!(
                poll!(query).is_ready(),
                (2..17).contains(&index),
                "query {index}"
            );
        }
    }
}
