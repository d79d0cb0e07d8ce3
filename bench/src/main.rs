//! The load generators, one subcommand each: [`store`], [`api`], [`control_plane`], [`envtest`], [`growth`], [`node`] and
//! [`scale`]. They share these modules:
//!
//! - [`masters`]: masters under `trireme dev`: started, measured, killed, started again.
//! - [`etcd`]: members of etcd, to compare with; [`network`]: a network namespace of its own.
//! - [`http`]: requests and watches; [`http2`]: their transport; [`events`]: the fields of watch events.
//! - [`gaps`]: how long something stood still; [`latency`]: percentiles.
//! - [`report`]: the figures, their table and the JSON file.
//! - [`only`]: which measurements are wanted; [`tasks`]: the runtime.
//! - [`webhook`]: an admission webhook.
#![allow(
    clippy::disallowed_methods,
    reason = "it drives real processes in real time; nothing here is ever simulated"
)]

mod api;
mod control_plane;
mod envtest;
mod etcd;
mod events;
mod gaps;
mod growth;
mod http;
mod http2;
mod latency;
mod masters;
mod network;
mod node;
mod only;
mod report;
mod scale;
mod store;
mod tasks;
mod webhook;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

use crate::tasks::block_on;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Measure Trireme and its peers on this machine.
#[derive(Parser)]
enum Benchmark {
    Store(store::Options),
    Api(api::Options),
    ControlPlane(control_plane::Options),
    Envtest(envtest::Arguments),
    Growth(growth::Options),
    Node(node::Options),
    Scale(scale::Options),
}

fn main() -> ExitCode {
    run(Benchmark::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(benchmark: Benchmark) -> Result<ExitCode> {
    match benchmark {
        Benchmark::Store(options) => return store::run(&options),
        Benchmark::Api(options) => block_on(api::run(&options))??,
        Benchmark::ControlPlane(options) => control_plane::run(&options)?,
        Benchmark::Envtest(arguments) => block_on(envtest::run(arguments))??,
        Benchmark::Growth(options) => growth::run(&options)?,
        Benchmark::Node(options) => node::run(&options)?,
        Benchmark::Scale(options) => scale::run(&options)?,
    }
    Ok(ExitCode::SUCCESS)
}
