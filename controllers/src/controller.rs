//! A controller: what it watches wakes keys, workers bring what a key names to what it should be.

mod admission_wait;
mod costly;
mod key;
mod run;
mod threads;

use std::time::Duration;

use async_trait::async_trait;
use client::{Informer, Key, Queue, View, errors, queue};
use futures::future::BoxFuture;
use jiff::SignedDuration;

pub use self::key::WorkKey;
pub use self::run::run;
use crate::context::Context;

/// How long one sync may take.
const DEADLINE: Duration = Duration::from_secs(120);
/// Keys that are synced at a time, as most controllers of upstream do.
const WORKERS: usize = 5;

/// What becomes of a key after it was synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Again {
    /// Nothing until something wakes it.
    Done,
    /// It is synced again after a while.
    After(Duration),
    /// It was not synced, and comes again after a while. Its failures still count.
    Deferred(Duration),
}

impl Again {
    /// The same, but no later than after `delay`, if there is one.
    #[must_use]
    pub fn or_after(self, delay: Option<Duration>) -> Self {
        match (self, delay) {
            (_, None) => self,
            (Self::Done, Some(delay)) => Self::After(delay),
            (Self::Deferred(own), Some(delay)) => Self::Deferred(own.min(delay)),
            (Self::After(own), Some(delay)) => Self::After(own.min(delay)),
        }
    }

    /// It is synced again after a while; at once if that has passed.
    pub fn after(delay: SignedDuration) -> Self {
        Self::After(delay.try_into().unwrap_or_default())
    }
}

/// Why a sync failed; it is tried again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// What the API server answered, or that it did not.
    #[error("{0}")]
    Api(#[from] kube::Error),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl Error {
    /// An error by its message.
    pub fn other(message: impl Into<String>) -> Self {
        Self::Other(message.into())
    }

    /// What the API server answered, if that is what it is.
    pub fn api(&self) -> Option<&kube::Error> {
        match self {
            Self::Api(error) => Some(error),
            Self::Other(_) => None,
        }
    }

    /// The text for events and conditions: a server's own words.
    pub fn message(&self) -> String {
        match self {
            Self::Api(error) => errors::message(error),
            Self::Other(message) => message.clone(),
        }
    }

    /// Somebody else leads: whatever this term still does is refused.
    pub fn is_stale_fence(&self) -> bool {
        self.api().is_some_and(errors::is_stale_fence)
    }
}

/// A controller of one term of leadership.
#[async_trait]
pub trait Controller: Send + Sync + 'static {
    /// What it syncs.
    type Key: WorkKey;

    /// How long a key waits after its first failure, and at most after many in a row.
    fn failure_wait() -> (Duration, Duration)
    where
        Self: Sized,
    {
        queue::FAILURE_WAIT
    }

    /// Gets its informers from the context, and makes their changes add keys to the queue. It does nothing
    /// besides, and keeps the subscriptions: it is also called, and dropped, where nobody leads, so that
    /// informers are warm.
    ///
    /// It runs at every failover, so it subscribes to numerous kinds with `wake` or `enqueue`: `on_change` replays all
    /// objects before it returns.
    fn start(context: &Context, queue: &Queue<Self::Key>) -> Self
    where
        Self: Sized;

    /// Keys that are synced at a time. If that is several, one more may be of a namespace that has none among them.
    fn workers(&self) -> usize {
        WORKERS
    }

    /// How long one sync may take.
    fn deadline(&self) -> Duration {
        DEADLINE
    }

    /// The keys of the resync, which is periodic and follows each relist of an informer: those of all objects that
    /// no timer of this controller syncs anyway.
    fn resync_keys(&self) -> Vec<Self::Key>;

    /// The keys whose objects show unfinished work, however old. A new leader syncs them before it sweeps the rest.
    fn urgent_keys(&self) -> Vec<Self::Key> {
        Vec::new()
    }

    /// The namespace in which a key's sync creates objects. After a failure the key is retried as soon
    /// as admission may decide differently there, such as when a quota has room again.
    fn creates_in(key: &Self::Key) -> Option<&str>
    where
        Self: Sized,
    {
        let _ = key;
        None
    }

    /// Brings what a key names to what it should be. Informers have their objects by then.
    ///
    /// # Errors
    ///
    /// Whatever kept it from that; the key is retried with backoff, without limit. So it is after a
    /// panic.
    async fn sync(&self, key: &Self::Key) -> Result<Again, Error>;

    /// What it does besides syncing keys, such as adding keys by the clock. Informers have their objects by
    /// then; dropped when the term ends.
    async fn background(&self, queue: &Queue<Self::Key>) {
        let _ = queue;
    }
}

/// For a sync that deletes something when an object is missing.
///
/// # Errors
///
/// If the object exists, but the informer cannot read it.
pub fn require_readable<V: View>(informer: &Informer<V>, key: &Key) -> Result<(), Error> {
    match informer.is_unreadable(&key.namespace, &key.name) {
        true => Err(Error::other(format!("cannot decode {key}"))),
        false => Ok(()),
    }
}

/// The keys of all objects of an informer.
pub fn keys_of<V: View>(informer: &Informer<V>) -> Vec<Key> {
    informer.list().iter().map(|one| Key::of(&**one)).collect()
}

/// The keys of the objects that match.
pub(crate) fn keys_where<V: View>(informer: &Informer<V>, matches: fn(&V) -> bool) -> Vec<Key> {
    let matching = informer.list().into_iter().filter(|one| matches(one));
    matching.map(|one| Key::of(&*one)).collect()
}

/// The names of all objects of an informer.
pub fn names_of<V: View, N: for<'n> From<&'n str>>(informer: &Informer<V>) -> Vec<N> {
    informer
        .list()
        .iter()
        .map(|one| one.name().into())
        .collect()
}

/// A row of the table of controllers.
#[derive(Clone, Copy)]
pub struct Row {
    /// Its name, as upstream's `--controllers` knows it.
    pub name: &'static str,
    /// What upstream called it before 1.28; `--controllers` knows that name, too.
    pub old_name: &'static str,
    /// The service account in `kube-system` in whose name it acts.
    pub identity: &'static str,
    /// It runs unless it is switched off.
    pub is_on_by_default: bool,
    /// In a master it runs unless it is switched off, whatever `is_on_by_default` says.
    pub is_on_in_masters: bool,
    pub(crate) warm: fn(&Context),
    pub(crate) run: fn(Context) -> BoxFuture<'static, ()>,
    #[cfg(test)]
    pub(crate) sync_once: fn(Context) -> BoxFuture<'static, ()>,
}

impl Row {
    /// A controller that runs unless it is switched off.
    pub const fn of<C: Controller>(name: &'static str, identity: &'static str) -> Self {
        Self {
            name,
            old_name: name,
            identity,
            is_on_by_default: true,
            is_on_in_masters: false,
            warm: warm::<C>,
            run: |context| Box::pin(run::<C>(context)),
            #[cfg(test)]
            sync_once: |context| Box::pin(run::sync_once::<C>(context)),
        }
    }

    /// The same, known by an older name as well.
    pub const fn once(mut self, old_name: &'static str) -> Self {
        self.old_name = old_name;
        self
    }

    /// The same, running only where it is switched on.
    pub const fn off_by_default(mut self) -> Self {
        self.is_on_by_default = false;
        self
    }

    /// The same, on by default in a master only: a standalone manager has upstream's set.
    pub const fn on_in_masters_only(mut self) -> Self {
        self.is_on_in_masters = true;
        self.off_by_default()
    }

    fn is_called(&self, name: &str) -> bool {
        name == self.name || name == self.old_name
    }
}

/// Makes the informers of a controller fetch their objects and keep a journal.
fn warm<C: Controller>(context: &Context) {
    let queue = Queue::new(context.name, context.seams.rng.clone());
    drop(C::start(context, &queue.with_deferred_replay()));
}

/// Which controllers run, as upstream's `--controllers` says it: names, `-name` for not, `*` for all that
/// are on by default. The first that says something of a controller decides.
pub fn is_wanted(row: &Row, wanted: &[String]) -> bool {
    for word in wanted {
        if row.is_called(word) {
            return true;
        }
        if word
            .strip_prefix('-')
            .is_some_and(|name| row.is_called(name))
        {
            return false;
        }
    }
    row.is_on_by_default && wanted.iter().any(|word| word == "*")
}

/// The `--controllers` of a master, in which `*` includes the controllers that only masters run by
/// default.
pub fn wanted_in_master(rows: &[Row], wanted: &[String]) -> Vec<String> {
    let has_all = wanted.iter().any(|word| word == "*");
    let added = rows.iter().filter(|row| has_all && row.is_on_in_masters);
    let added = added.map(|row| row.name.to_string());
    wanted.iter().cloned().chain(added).collect()
}

/// Words of `--controllers` that name no controller.
pub fn unknown<'a>(rows: &[Row], wanted: &'a [String]) -> Vec<&'a str> {
    let is_known = |name: &str| name == "*" || rows.iter().any(|row| row.is_called(name));
    let names = wanted
        .iter()
        .map(|word| word.strip_prefix('-').unwrap_or(word));
    names.filter(|name| !is_known(name)).collect()
}
