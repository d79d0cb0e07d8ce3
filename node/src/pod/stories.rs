//! Stories of pods: the real workers between a real API server and a scripted runtime.

mod clock;
mod ending;
mod faults;
mod host_ports;
mod restores;
mod running;
mod shutdown;
mod world;
