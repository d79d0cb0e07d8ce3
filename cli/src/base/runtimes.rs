//! The async runtimes and their sizes. A master has one each for its store member, its API and its controllers, so that
//! none of them waits in another's run queue.

use std::future::poll_fn;
use std::num::NonZeroUsize;
use std::pin::pin;

use anyhow::{Context, Result};
use tokio::runtime::{Builder, Handle, Runtime};

use super::watchdog;

/// The default of `worker-threads`, if set. Older releases accept it too, unlike an unknown `TRIREME_*` variable.
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// A runtime for a store member. By default a core is left to the WAL's thread and the engine: on two cores, a second
/// worker costs half again as much per write, in wake-ups alone.
pub(crate) fn for_store(worker_threads: u8) -> Result<Runtime> {
    watched("store", workers(worker_threads, 1))
}

/// A runtime for any other component, by default on all cores. Its threads get the `name`.
pub(crate) fn for_component(name: &str, worker_threads: u8) -> Result<Runtime> {
    watched(name, workers(worker_threads, 0))
}

pub(crate) fn for_command() -> Result<Runtime> {
    build("command", workers(0, 1))
}

/// Awaits a future whose tasks, sockets and timers are to belong to another runtime.
pub(crate) async fn within<F: Future>(runtime: &Handle, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _entered = runtime.enter();
        future.as_mut().poll(context)
    })
    .await
}

fn watched(name: &str, workers: usize) -> Result<Runtime> {
    build(name, workers)
        .inspect(|runtime| watchdog::watch(name, watchdog::runs_tasks(runtime.handle().clone())))
}

fn workers(setting: u8, spare_cores: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    NonZeroUsize::new(setting.into())
        .or_else(|| std::env::var(WORKERS_VARIABLE).ok()?.parse().ok())
        .map_or(cores.saturating_sub(spare_cores).max(1), usize::from)
}

#[allow(
    unexpected_cfgs,
    reason = "`.cargo/config.toml` sets it, except under `cargo install --git`"
)]
fn build(name: &str, workers: usize) -> Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    // A woken task queues instead of running next, so Raft and connections find batches of work.
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    builder.thread_name(name).worker_threads(workers);
    builder
        .enable_all()
        .build()
        .context("cannot start the runtime")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_that_start_within_a_runtime_run_on_its_workers() {
        let (api, store) = (for_component("api", 1).unwrap(), for_store(3).unwrap());
        assert_eq!(store.metrics().num_workers(), 3);
        let tasks = seams::Seams::real().tasks();
        let thread = || async {
            tokio::task::yield_now().await;
            tasks
                .spawn("test", async { std::thread::current() })
                .await
                .unwrap()
        };
        let (inside, outside) =
            api.block_on(async { tokio::join!(within(store.handle(), thread()), thread()) });
        assert_eq!(
            (inside.name(), outside.name()),
            (Some("store"), Some("api"))
        );
    }
}
