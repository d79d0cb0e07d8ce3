//! API priority and fairness: how many requests run at once, and whose.
//!
//! A request belongs to the first FlowSchema that fits it, and with that to a priority level, which
//! has a share of the server's seats. Where there is no seat it waits in one of the level's queues.
//!
//! - [`schema`]: which requests belong where
//! - [`queues`]: whose turn it is; [`allocation`]: how levels share the server
//! - [`memory`]: who is refused while memory is short
//! - [`dump`]: tells people how it is; [`clients`]: who is busiest

pub mod allocation;
pub mod clients;
mod dump;
pub mod memory;
pub mod queues;
pub mod schema;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};

use apiserver_protocol::metrics::Metrics;
use apiserver_protocol::request::RequestInfo;
use apiserver_protocol::user::User;
use seams::{Clock, Tasks, lock};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use allocation::Wish;
use queues::{Demand, Kind, Offered, QueueSet, Refusal, Slot, Work};
use schema::{Level, Schema};

/// The API group of schemas and levels.
pub(crate) const GROUP: &str = "flowcontrol.apiserver.k8s.io";
pub(crate) const SCHEMAS: &str = "flowschemas";
pub(crate) const LEVELS: &str = "prioritylevelconfigurations";

/// How much of an old, higher demand counts after an interval.
const SMOOTHING: f64 = 0.977;
/// No request gets more seats than this part of its level's.
const SEATS_PART_MAX: f64 = 0.15;
/// The seats of a request, at most.
const SEATS_MAX: u32 = 100;

/// Who may run, and who waits.
pub struct Flow {
    /// Seats of the whole server.
    total: u32,
    started: Instant,
    state: Mutex<State>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

struct State {
    schemas: Arc<Vec<Schema>>,
    levels: HashMap<String, Running>,
    waiters: HashMap<(Arc<str>, u64), oneshot::Sender<Slot>>,
}

/// A priority level at work.
struct Running {
    name: Arc<str>,
    level: Level,
    set: QueueSet,
    nominal: u32,
    min: u32,
    max: u32,
    /// What it wanted of late, slow to forget.
    smoothed: f64,
    demand: Demand,
    /// It is not wanted any more, and ends once it is idle.
    is_leaving: bool,
}

/// Where a request belongs.
#[derive(Debug, Clone)]
pub struct Class {
    /// The UID of its schema.
    pub schema_uid: String,
    /// The UID of its level.
    pub level_uid: String,
    schema: String,
    level: Arc<str>,
}

/// A request's right to run; its seats are free once this is dropped.
pub struct Permit {
    flow: Arc<Flow>,
    class: Class,
    slot: Slot,
    began: Instant,
    kind: &'static str,
}

impl Flow {
    /// Only the mandatory objects, until others are configured.
    pub fn new(total: u32, metrics: Arc<Metrics>, clock: Arc<dyn Clock>, tasks: Tasks) -> Self {
        let now = clock.now();
        let flow = Self {
            total,
            started: now,
            metrics,
            clock,
            tasks,
            state: Mutex::new(State {
                schemas: Arc::default(),
                levels: HashMap::new(),
                waiters: HashMap::new(),
            }),
        };
        flow.configure(Vec::new(), Vec::new(), now);
        flow
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn seconds(&self, now: Instant) -> f64 {
        now.saturating_duration_since(self.started).as_secs_f64()
    }

    /// Puts other schemas and levels into force.
    pub(crate) fn configure(&self, levels: Vec<Level>, schemas: Vec<Schema>, now: Instant) {
        let (levels, schemas) = schema::digest(levels, schemas);
        let now = self.seconds(now);
        let state = &mut *self.state();
        state.schemas = Arc::new(schemas);
        for running in state.levels.values_mut() {
            running.is_leaving = !levels.iter().any(|level| level.name == running.level.name);
        }
        state
            .levels
            .retain(|_, running| !running.is_leaving || !running.set.is_idle());
        for level in levels {
            let running = state.levels.entry(level.name.clone());
            let running = running.or_insert_with(|| Running {
                name: level.name.as_str().into(),
                set: QueueSet::new(level.kind, 0, now),
                level: level.clone(),
                nominal: 0,
                min: 0,
                max: 0,
                smoothed: 0.0,
                demand: Demand::default(),
                is_leaving: false,
            });
            running.level = level;
        }
        let shares: f64 = state.levels.values().map(|one| one.level.shares).sum();
        for running in state.levels.values_mut() {
            let total = f64::from(self.total);
            let level = &running.level;
            let nominal = (total * level.shares / shares.max(1.0)).ceil();
            let lendable = (nominal * level.lendable_percent / 100.0).round();
            let borrowing = level
                .borrowing_percent
                .map_or(total, |percent| (nominal * percent / 100.0).round());
            running.nominal = nominal as u32;
            running.min = (nominal - lendable) as u32;
            running.max = (nominal + borrowing) as u32;
        }
        state.divide(now);
        self.report_limits(state);
    }

    /// Divides the seats anew, by what levels have wanted since the last time.
    pub(crate) fn borrow(&self, now: Instant) {
        let now = self.seconds(now);
        let state = &mut *self.state();
        for running in state.levels.values_mut() {
            if let Some(demand) = running.set.take_demand(now) {
                let envelope = demand.average + demand.deviation;
                let old = SMOOTHING * running.smoothed + (1.0 - SMOOTHING) * envelope;
                running.smoothed = envelope.max(old);
                running.demand = demand;
            }
        }
        state.divide(now);
        self.report_limits(state);
    }

    fn report_limits(&self, state: &State) {
        let metrics = &self.metrics;
        for running in state.levels.values() {
            let of = [&*running.name];
            let gauges = [
                (&metrics.flow_nominal, running.nominal),
                (&metrics.flow_lower, running.min),
                (&metrics.flow_upper, running.max),
                (&metrics.flow_limit, running.set.limit()),
            ];
            for (family, value) in gauges {
                family.of(&of).set(i64::from(value));
            }
        }
    }

    /// Finds out where a request belongs.
    pub fn classify(&self, info: &RequestInfo, user: &User) -> Option<(Class, u64, u32)> {
        let schemas = self.state().schemas.clone();
        let schema = schemas.iter().find(|schema| schema.fits(info, user));
        let schema = schema.or_else(|| schemas.last())?;
        let state = self.state();
        let running = state.levels.get(&schema.level)?;
        let class = Class {
            schema_uid: schema.uid.clone(),
            level_uid: running.level.uid.clone(),
            schema: schema.name.clone(),
            level: running.name.clone(),
        };
        let is_queued = matches!(running.level.kind, Kind::Queue { .. });
        let seats_max = running.seats_max();
        drop(state);
        let flow = if is_queued {
            schema.flow(info, user)
        } else {
            0
        };
        Some((class, flow, seats_max))
    }

    /// Lets a request run as soon as it is its turn. `None` if it is rejected, or its turn does not come in time.
    pub async fn enter(
        self: &Arc<Self>,
        (class, flow): (&Class, u64),
        work: Work,
        kind: &'static str,
        deadline: Instant,
    ) -> Option<Permit> {
        let came = self.clock.now();
        let (level, schema) = (&*class.level, &*class.schema);
        let metrics = &self.metrics;
        let refuse = |why: &str| metrics.flow_rejected.of(&[level, schema, why]).inc();
        let waited = |runs: &str| {
            let took = came.elapsed().as_secs_f64();
            metrics.flow_waits.of(&[level, schema, runs]).observe(took);
        };
        let slot = match self.offer(class, flow, work, came) {
            Ok(Ok(slot)) => slot,
            Ok(Err((number, turn))) => {
                let waiting = Waiting {
                    flow: self,
                    class,
                    number,
                    kind,
                    turn,
                };
                waiting.end(deadline).await.or_else(|| {
                    refuse("time-out");
                    waited("false");
                    None
                })?
            }
            Err(why) => {
                refuse(match why {
                    Refusal::ConcurrencyLimit => "concurrency-limit",
                    Refusal::QueueFull => "queue-full",
                });
                return None;
            }
        };
        waited("true");
        metrics.flow_dispatched.of(&[level, schema]).inc();
        metrics.flow_running.of(&[level, schema]).inc();
        let seats = i64::from(slot.seats());
        metrics.flow_seats.of(&[level, schema]).inc_by(seats);
        Some(Permit {
            flow: self.clone(),
            class: class.clone(),
            slot,
            began: self.clock.now(),
            kind,
        })
    }

    fn offer(
        &self,
        class: &Class,
        flow: u64,
        work: Work,
        now: Instant,
    ) -> Result<Result<Slot, (u64, oneshot::Receiver<Slot>)>, Refusal> {
        let now = self.seconds(now);
        let state = &mut *self.state();
        let Some(running) = state.levels.get_mut(&*class.level) else {
            return Err(Refusal::ConcurrencyLimit);
        };
        let (offered, next) = running.set.offer(flow, work, now);
        state.wake(&class.level, next, now);
        match offered {
            Offered::Runs(slot) => Ok(Ok(slot)),
            Offered::Refused(why) => Err(why),
            Offered::Waits(number) => {
                let (turn, waiter) = oneshot::channel();
                state.waiters.insert((class.level.clone(), number), turn);
                Ok(Err((number, waiter)))
            }
        }
    }

    /// A request has ended. Yields how long its seats stay taken.
    fn finish(&self, level: &str, slot: &Slot, now: Instant) {
        let now = self.seconds(now);
        if let Some(running) = self.state().levels.get_mut(level) {
            running.set.finish(slot, now);
        }
    }

    fn release(&self, level: &Arc<str>, slot: &Slot, now: Instant) {
        let now = self.seconds(now);
        let state = &mut *self.state();
        if let Some(running) = state.levels.get_mut(&**level) {
            let next = running.set.release(slot, now);
            state.wake(level, next, now);
        }
    }
}

impl Running {
    /// The seats that one request may have.
    fn seats_max(&self) -> u32 {
        let Kind::Queue { hand, .. } = self.level.kind else {
            return SEATS_MAX;
        };
        let part = (f64::from(self.nominal) * SEATS_PART_MAX).ceil() as u32;
        part.min(self.nominal / u32::try_from(hand).unwrap_or(1).max(1))
            .clamp(1, SEATS_MAX)
    }

    /// What the level keeps, whatever others want.
    fn floor(&self) -> u32 {
        let watermark = self.demand.max.round() as u32;
        match self.level.kind {
            Kind::Exempt => self.min.max(watermark),
            _ => self.min.max(self.nominal.min(watermark)),
        }
    }
}

impl State {
    /// Divides the seats among the levels.
    fn divide(&mut self, now: f64) {
        let is_exempt = |running: &&Running| running.level.kind == Kind::Exempt;
        let nominal: u32 = self.levels.values().map(|one| one.nominal).sum();
        let exempt: u32 = self
            .levels
            .values()
            .filter(is_exempt)
            .map(Running::floor)
            .sum();
        let limited: BTreeMap<String, &Running> = self
            .levels
            .iter()
            .filter(|(_, running)| !is_exempt(running))
            .map(|(name, running)| (name.clone(), running))
            .collect();
        let left = f64::from(nominal) - f64::from(exempt);
        let min: f64 = limited.values().map(|one| f64::from(one.min)).sum();
        let floor: f64 = limited.values().map(|one| f64::from(one.floor())).sum();
        let given: Vec<f64> = if left <= min {
            limited.values().map(|one| f64::from(one.min)).collect()
        } else if left <= floor {
            let part = (left - min) / (floor - min);
            let give =
                |one: &&Running| f64::from(one.min) + f64::from(one.floor() - one.min) * part;
            limited.values().map(give).collect()
        } else {
            let wish = |one: &&Running| Wish {
                low: f64::from(one.floor()),
                high: f64::from(one.max),
                target: one.smoothed.max(f64::from(one.floor())),
            };
            let wishes: Vec<Wish> = limited.values().map(wish).collect();
            let kept = || limited.values().map(|one| f64::from(one.nominal)).collect();
            allocation::divide(left, &wishes).unwrap_or_else(kept)
        };
        let mut given: BTreeMap<String, u32> = limited
            .keys()
            .cloned()
            .zip(given.into_iter().map(|seats| seats.round() as u32))
            .collect();
        let mut next = Vec::new();
        for (name, running) in &mut self.levels {
            let limit = given.remove(name).unwrap_or_else(|| running.floor());
            let kind = running.level.kind;
            next.push((
                running.name.clone(),
                running.set.configure(kind, limit, now),
            ));
        }
        for (level, next) in next {
            self.wake(&level, next, now);
        }
    }

    /// Tells those whose turn it is. Who does not wait any more gives its seats back.
    fn wake(&mut self, level: &Arc<str>, mut next: Vec<(u64, Slot)>, now: f64) {
        while let Some((number, slot)) = next.pop() {
            let waiter = self.waiters.remove(&(level.clone(), number));
            let Some(slot) = waiter.map_or(Some(slot.clone()), |waiter| waiter.send(slot).err())
            else {
                continue;
            };
            if let Some(running) = self.levels.get_mut(&**level) {
                running.set.finish(&slot, now);
                next.extend(running.set.release(&slot, now));
            }
        }
    }
}

/// A request in a queue, which it leaves when this is dropped.
struct Waiting<'a> {
    flow: &'a Flow,
    class: &'a Class,
    number: u64,
    kind: &'static str,
    turn: oneshot::Receiver<Slot>,
}

impl Waiting<'_> {
    async fn end(mut self, deadline: Instant) -> Option<Slot> {
        let labels = [&*self.class.level, &*self.class.schema];
        let metrics = &self.flow.metrics;
        metrics.flow_queued.of(&labels).inc();
        metrics.in_queue.of(&[self.kind]).inc();
        let turn = timeout_at(deadline, &mut self.turn).await;
        turn.ok()?.ok()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let labels = [&*self.class.level, &*self.class.schema];
        let metrics = &self.flow.metrics;
        metrics.flow_queued.of(&labels).dec();
        metrics.in_queue.of(&[self.kind]).dec();
        let flow = self.flow;
        let now = flow.seconds(self.flow.clock.now());
        let state = &mut *flow.state();
        let level = &self.class.level;
        state.waiters.remove(&(level.clone(), self.number));
        if let Some(running) = state.levels.get_mut(&**level) {
            running.set.withdraw(self.number, now);
        }
        // Its turn may have come after it had stopped waiting.
        if let Ok(slot) = self.turn.try_recv()
            && let Some(running) = state.levels.get_mut(&**level)
        {
            running.set.finish(&slot, now);
            let next = running.set.release(&slot, now);
            state.wake(level, next, now);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let now = self.flow.clock.now();
        let labels = [&*self.class.level, &*self.class.schema];
        let metrics = &self.flow.metrics;
        metrics.flow_running.of(&labels).dec();
        let seats = i64::from(self.slot.seats());
        metrics.flow_seats.of(&labels).dec_by(seats);
        let took = now.saturating_duration_since(self.began).as_secs_f64();
        let runs = &metrics.flow_runs;
        runs.of(&[labels[0], labels[1], self.kind]).observe(took);
        self.flow.finish(&self.class.level, &self.slot, now);
        let after = self.slot.after();
        if after.is_zero() {
            self.flow.release(&self.class.level, &self.slot, now);
            return;
        }
        let (flow, level, slot) = (
            self.flow.clone(),
            self.class.level.clone(),
            self.slot.clone(),
        );
        self.flow.tasks.spawn("seats", async move {
            sleep(after).await;
            flow.release(&level, &slot, flow.clock.now());
        });
    }
}

#[cfg(test)]
mod tests;
