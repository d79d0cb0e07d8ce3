//! Stories of pods: the real workers between a real API server and a scripted runtime.

mod ending;
mod faults;
mod running;
mod world;
