//! Runs the target that `FUZZ_TARGET` names, after it has added that target's seeds to the directory `FUZZ_CORPUS`.

#![no_main]

use std::sync::LazyLock;
use std::{env, fs};

use raft_store::fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.into_iter().find(|target| target.name == name);
    target.expect("the target must be apply, log or peer")
});

fn add_seeds() {
    let corpus = env::var("FUZZ_CORPUS").expect("FUZZ_CORPUS must name a directory");
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        fs::write(format!("{corpus}/seed-{number}"), seed).expect("cannot write to FUZZ_CORPUS");
    }
}

libfuzzer_sys::fuzz_target!(init: add_seeds(), |input: &[u8]| {
    (TARGET.run)(input);
});
