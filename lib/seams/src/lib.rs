//! The outside world as parameters: clock, randomness, disk, network and task spawning.
//!
//! Production code takes a [`Seams`] and touches the world only through it, so that the same code
//! runs in one process under turmoil, deterministically by seed, with faults.
//!
//! - [`clock`]: monotonic and wall time; [`rng`]: randomness.
//! - [`disk`]: files and directories, synchronous; [`net`]: TCP streams; [`cork`]: fewer writes to them;
//!   `endpoint`: the URLs of store members; `reload`: files that change while a server runs.
//! - [`spawn`]: [`Tasks`], the owner of everything that runs; [`mod@lock`]: what tasks share.
//! - `duty`: what each long-lived task keeps true, and its evidence; `finding`: what `trireme status` reports.
//! - [`panics`]: the record of panics behind metrics and health checks.
//! - `backoff`: delays between retries; `errors`: an error with its causes; `permits`: limits by key.
//! - [`metrics`]: the glue around `prometheus-client`.
//! - [`ports`]: ports for the servers of tests and benchmarks; `wan`: the distances between their regions.
//! - `mutants`: planted bugs, for tests of the checkers; [`wait`]: polling for a state in tests.
//! - [`suspension`]: stops and continues the process of a simulated host.
//! - `sim` (feature `sim`): the simulated world on turmoil; `fault_disk`: an in-memory disk that
//!   crashes, tears and fails on demand, for tests of storage code.

mod backoff;
pub mod clock;
pub mod cork;
pub mod disk;
mod duty;
mod endpoint;
mod errors;
#[cfg(feature = "sim")]
pub mod fault_disk;
mod finding;
pub mod lock;
pub mod metrics;
mod mutants;
pub mod net;
pub mod panics;
mod permits;
pub mod ports;
mod reload;
pub mod rng;
#[cfg(feature = "sim")]
pub mod sim;
pub mod spawn;
pub mod suspension;
pub mod wait;
mod wan;

use std::sync::Arc;

pub use backoff::Backoff;
pub use clock::{Clock, RealClock};
pub use cork::corked;
pub use disk::{Disk, File, Open, RealDisk, read_text};
pub use duty::{Duties, Duty, DutyReport, Evidence};
pub use endpoint::{Endpoint, EndpointError};
pub use errors::{causes, error_chain, join_causes, names_passing_error};
#[cfg(feature = "sim")]
pub use fault_disk::FaultDisk;
pub use finding::{Finding, Weight};
pub use lock::lock;
pub use mutants::{FAILING_DUTIES, Mutant, PLANTED_FAILURE};
pub use net::{BoxedStream, Listener, Net, RealNet, Stream};
pub use panics::{Panic, Panics, TaskPanics};
pub use permits::{Permit, Permits};
pub use ports::reserve_ports;
pub use reload::{RELOAD_INTERVAL, follow_files};
pub use rng::{RealRng, Rng, SeededRng};
pub use spawn::{Tasks, Threads};
pub use wan::Wan;

/// Everything through which a component reaches the outside world.
#[derive(Clone)]
pub struct Seams {
    /// Monotonic and wall time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub rng: Arc<dyn Rng>,
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// TCP.
    pub net: Arc<dyn Net>,
    /// Whether blocking loops get threads of their own.
    pub threads: Threads,
}

impl Seams {
    /// The real world.
    pub fn real() -> Seams {
        Seams {
            clock: Arc::new(RealClock),
            rng: Arc::new(RealRng),
            disk: Arc::new(RealDisk),
            net: Arc::new(RealNet),
            threads: Threads::Real,
        }
    }

    /// The simulated world of the turmoil host that calls this and uses the result.
    ///
    /// Give each start of each host its own seed, or two hosts draw the same numbers.
    #[cfg(feature = "sim")]
    pub fn simulated(seed: u64) -> Seams {
        let rng = Arc::new(SeededRng::new(seed));
        Seams {
            clock: Arc::new(sim::SimClock::default()),
            disk: Arc::new(sim::SimDisk::new(seed)),
            net: Arc::new(sim::SimNet),
            rng,
            threads: Threads::Simulated,
        }
    }

    /// A new owner of tasks in this world.
    pub fn tasks(&self) -> Tasks {
        Tasks::new(self.threads)
    }
}
