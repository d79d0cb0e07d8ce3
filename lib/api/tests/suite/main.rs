//! The tests of the crate's outside, in one binary: it is linked once.

mod availability;
mod conform;
mod defaults;
mod fuzz;
mod golden;
mod needs_go;
mod patches;
mod properties;
mod structural;
mod support;
