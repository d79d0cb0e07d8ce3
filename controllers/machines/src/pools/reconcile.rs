//! The pass over all pools. It plans from the caches, and if that would change anything, again from live reads. It never
//! waits for the provider.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{View, errors};
use controllers::node::Node;
use controllers::note::Note;
use kube::api::ListParams;
use seams::lock;
use tokio::time::Instant;

use super::drain::is_cordoned_by_operator;
use super::finalizer::FINALIZER;
use super::plan::{self, Blocked, Machine, Observed, Plan};
use super::record::{self, Group, Groups, Phase, Record, Removal};
use super::resource::{self, DEFINITION, NodePool, Spec};
use super::tracker::Advice;
use super::{Error, Key, Pools};

/// The ticks until a blocked removal is checked again, or a failed plan is applied again.
const RETRY_TICKS: u32 = 15;
/// An idle node that is not empty after this long returns to service.
const IDLE_DRAIN_TIMEOUT: Duration = Duration::from_secs(600);

/// One pool in one pass.
pub(super) struct Pass {
    pub name: String,
    /// `None` if only its records remain.
    pub pool: Option<Arc<NodePool>>,
    pub spec: Option<Spec>,
    pub group: Group,
    pub plan: Plan,
    pub is_outage: bool,
}

impl Pass {
    fn changes_anything(&self) -> bool {
        let is_draining = |one: &Record| one.phase <= Phase::Running && one.removal.is_some();
        self.plan.create > 0
            || !self.plan.remove.is_empty()
            || self.group.records.iter().any(is_draining)
            || self
                .pool
                .as_ref()
                .is_some_and(|pool| pool.is_deleted() == pool.has_finalizer(FINALIZER))
    }
}

/// Not ready, and not known to be off or under maintenance.
fn is_silent(node: &Node) -> bool {
    let is_off = node
        .spec
        .taints
        .iter()
        .any(|taint| taint.key == client::node::OUT_OF_SERVICE);
    !node.is_ready() && !is_off && !is_cordoned_by_operator(node)
}

impl Pools {
    pub(super) async fn reconcile(&self) -> Result<(), Error> {
        let started = self.pools.get();
        if started.is_none() || self.definitions.get("", DEFINITION).is_none() {
            lock(&self.tracker).approved.clear();
            resource::install(&self.api()).await?;
            let probe = self
                .api::<NodePool>()
                .list(&ListParams::default().limit(1))
                .await;
            if errors::if_found(probe)?.is_some() {
                self.pools
                    .get_or_init(|| self.context.informers.handle().of());
            }
            return Ok(());
        }
        if !started.is_some_and(|pools| pools.is_synced()) {
            return Ok(());
        }
        let advice = std::mem::take(&mut lock(&self.tracker).advice);
        let mut passes = self.plan_all(
            self.cached_pools(),
            record::group(&self.cached_records.list()),
            &advice,
        );
        if passes.iter().any(Pass::changes_anything) {
            let pools = self
                .api::<NodePool>()
                .list(&ListParams::default())
                .await?
                .items;
            let groups = self.records.list().await?;
            passes = self.plan_all(pools.into_iter().map(Arc::new).collect(), groups, &advice);
        }
        for pass in &mut passes {
            self.apply_isolated(pass).await;
        }
        self.dispatch(&passes);
        for pass in &passes {
            self.publish_status(pass).await;
        }
        Ok(())
    }

    fn plan_all(
        &self,
        pools: Vec<Arc<NodePool>>,
        mut groups: Groups,
        advice: &Advice,
    ) -> Vec<Pass> {
        let mut pools = BTreeMap::from_iter(
            pools
                .into_iter()
                .map(|pool| (pool.name().to_string(), pool)),
        );
        for name in pools.keys() {
            groups.entry(name.clone()).or_default();
        }
        let is_cluster_outage = !groups.is_empty() && self.is_cluster_outage(&groups);
        let passes = groups.into_iter().map(|(name, group)| {
            let pool = pools.remove(&name);
            let mut spec = pool.as_ref().and_then(|pool| pool.spec().ok());
            if let Some(spec) = spec
                .as_mut()
                .filter(|_| pool.as_ref().is_some_and(|pool| pool.is_deleted()))
            {
                (spec.size, spec.max_size) = (0, None);
            }
            let is_outage = is_cluster_outage || self.is_pool_outage(&group);
            let observed = self.observe(&name, &group, is_outage, advice);
            let is_managed = group.unreadable.is_empty()
                && pool
                    .as_ref()
                    .is_some_and(|pool| pool.has_finalizer(FINALIZER));
            let plan = spec
                .as_ref()
                .filter(|_| is_managed)
                .map(|spec| plan::plan(spec, &observed));
            Pass {
                name,
                pool,
                spec,
                group,
                plan: plan.unwrap_or_default(),
                is_outage,
            }
        });
        passes.collect()
    }

    /// The silence of a machine that no longer exists is no sign of an outage.
    fn is_unexplained(&self, node: &Node) -> bool {
        is_silent(node) && !lock(&self.tracker).vanished.contains(node.name())
    }

    /// Without one ready node, nothing shows that nodes can reach the control plane.
    fn is_cluster_outage(&self, groups: &Groups) -> bool {
        let records = groups.values().flat_map(|group| &group.records);
        let in_transit = BTreeSet::from_iter(
            records
                .filter(|one| one.phase != Phase::Running)
                .map(|one| one.name.as_str()),
        );
        let mut nodes = self.nodes.list();
        nodes.retain(|node| !in_transit.contains(node.name()));
        let silent = nodes
            .iter()
            .filter(|node| self.is_unexplained(node))
            .count();
        plan::is_outage(silent, nodes.len())
            || (silent > 0 && !nodes.iter().any(|node| node.is_ready()))
    }

    fn is_pool_outage(&self, group: &Group) -> bool {
        let running = group
            .records
            .iter()
            .filter(|one| one.phase == Phase::Running);
        let nodes = running
            .clone()
            .filter_map(|one| self.nodes.get("", &one.name));
        plan::is_outage(
            nodes.filter(|node| self.is_unexplained(node)).count(),
            running.count(),
        )
    }

    fn observe(&self, pool: &str, group: &Group, is_outage: bool, advice: &Advice) -> Observed {
        let mut tracker = lock(&self.tracker);
        let mut machines = Vec::new();
        for record in &group.records {
            let node = self.nodes.get("", &record.name);
            let state = tracker.machine(&record.name);
            state.observe(record, node.as_ref().is_some_and(|node| node.is_ready()));
            let stays_idle = record.removal == Some(Removal::Idle)
                && state.removing.elapsed() < Some(IDLE_DRAIN_TIMEOUT);
            machines.push(Machine {
                name: record.name.clone(),
                phase: record.phase,
                removal: record.removal,
                unready_for: state.unready.elapsed(),
                is_cordoned: node.is_some_and(|node| is_cordoned_by_operator(&node)),
                is_idle: stays_idle || advice.idle.contains(&record.name),
                blocked: match &state.blocker {
                    Some((_, at)) if self.is_recent(*at) => Blocked::Recently,
                    Some(_) => Blocked::Earlier,
                    None => Blocked::No,
                },
                pods: self.pods.count(&record.name),
            });
        }
        machines.retain(|machine| machine.phase != Phase::Deleted);
        let state = tracker.pool(pool);
        state.stable.observe(!is_outage);
        Observed {
            machines,
            wanted: advice.wanted.get(pool).copied().unwrap_or(0),
            is_backing_off: state.is_backing_off(),
            stable_for: state.stable.elapsed().unwrap_or_default(),
        }
    }

    fn is_recent(&self, at: Instant) -> bool {
        at.elapsed() < RETRY_TICKS * self.config.tick
    }

    /// A failure suspends this pool's removals, and affects no other pool.
    async fn apply_isolated(&self, pass: &mut Pass) {
        let failed_at = lock(&self.tracker)
            .pool(&pass.name)
            .error
            .as_ref()
            .map(|(_, at)| *at);
        if failed_at.is_some_and(|at| self.is_recent(at)) {
            return pass.plan.remove.clear();
        }
        let result = self.apply(pass).await;
        if result.is_err() {
            pass.plan.remove.clear();
        }
        lock(&self.tracker).pool(&pass.name).error = match result {
            Ok(()) => None,
            Err(Error::Api(error)) if errors::is_conflict(&error) => None,
            Err(error) => Some((error.to_string(), Instant::now())),
        };
    }

    async fn apply(&self, pass: &mut Pass) -> Result<(), Error> {
        if let Some(pool) = &pass.pool {
            match (pool.is_deleted(), pool.has_finalizer(FINALIZER)) {
                (false, _) => self.ensure_finalizer(pool).await?,
                (true, true)
                    if pass.group.machines() == 0 || self.orphans_machines(pool).await? =>
                {
                    pass.plan = Plan::default();
                    self.remove_finalizer(pool).await?;
                }
                _ => {}
            }
        }
        if let Some(spec) = &pass.spec {
            for _ in 0..pass.plan.create {
                let mut record = Record::new(
                    &pass.name,
                    &spec.template,
                    self.store_id(),
                    self.context.since,
                    &*self.context.seams.rng,
                );
                self.records.write(&mut record).await?;
                self.event(
                    &pass.name,
                    Note::normal(
                        "CreatingMachine",
                        format!("Creating machine {}", record.name),
                    ),
                );
                pass.group.records.push(record);
            }
        }
        self.check_new_removals(pass).await?;
        for record in &mut pass.group.records {
            let removal = pass.plan.remove.get(&record.name).map(|one| one.reason);
            if record.phase > Phase::Running || record.removal == removal {
                continue;
            }
            record.removal = removal;
            self.records.write(record).await?;
            lock(&self.tracker).machine(&record.name).error = None;
            let name = &record.name;
            let note = match removal {
                Some(reason) => Note::normal(
                    "RemovingMachine",
                    format!("Removing machine {name}: {}", reason.describe()),
                ),
                None => Note::normal("RemovalCancelled", format!("Keeping machine {name}")),
            };
            self.event(&pass.name, note);
        }
        Ok(())
    }

    /// Drops blocked removals from the plan before their nodes are disturbed.
    async fn check_new_removals(&self, pass: &mut Pass) -> Result<(), Error> {
        let is_new =
            |one: &&Record| one.removal.is_none() && pass.plan.remove.contains_key(&one.name);
        let records = Vec::from_iter(pass.group.records.iter().filter(is_new));
        if records.is_empty() {
            return Ok(());
        }
        let storage = self.read_storage().await?;
        for record in records {
            let (name, decision) = (&record.name, pass.plan.remove[&record.name]);
            let blocker = match self.check_removal(record, decision, &storage).await {
                Ok(_) => continue,
                Err(Error::Blocked(blocker)) => blocker,
                Err(error) => return Err(error),
            };
            pass.plan.remove.remove(name);
            let mut tracker = lock(&self.tracker);
            let state = tracker.machine(name);
            state.underused.observe(false);
            let previous = state.blocker.replace((blocker.clone(), Instant::now()));
            if previous.is_none_or(|(previous, _)| previous != blocker) {
                self.event(
                    &pass.name,
                    Note::normal("MachineKept", format!("Keeping machine {name}: {blocker}")),
                );
            } else if decision.reason != Removal::Idle {
                pass.plan.blocked.push(name.clone());
            }
        }
        Ok(())
    }

    /// Hands the decisions to the workers, and forgets what no longer exists.
    fn dispatch(&self, passes: &[Pass]) {
        lock(&self.tracker).approved = passes
            .iter()
            .flat_map(|pass| pass.plan.remove.clone())
            .collect();
        let mut names = BTreeSet::new();
        for pass in passes {
            for record in &pass.group.records {
                names.insert(&record.name);
                let is_retrying = lock(&self.tracker).machine(&record.name).error.is_some();
                if !is_retrying && self.has_work(record, pass.spec.as_ref()) {
                    self.queue.add(Key::Machine(record.name.clone()));
                }
            }
        }
        let mut tracker = lock(&self.tracker);
        tracker.machines.retain(|name, _| names.contains(name));
        tracker.pools.retain(|name, _| {
            let exists = passes.binary_search_by(|pass| pass.name.cmp(name)).is_ok();
            if !exists {
                self.report(name, None);
            }
            exists
        });
    }
}
