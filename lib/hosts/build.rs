//! Compiles `pause.c`, the program of the sandbox image of local clusters, into a static executable.

use std::env;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=pause.c");
    println!("cargo:rerun-if-env-changed=CC");
    let variable = |name| env::var(name).unwrap_or_default();
    let compiler = env::var("CC").unwrap_or_else(|_| "cc".into());
    // `CC` may hold a wrapper or flags.
    let mut words = compiler.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or("cc"));
    command.args(words).args(["-Os", "-static", "-s"]);
    if ["x86_64", "aarch64"].contains(&variable("CARGO_CFG_TARGET_ARCH").as_str()) {
        command.args(["-DNO_LIBC", "-nostdlib", "-fno-stack-protector"]);
    }
    command.args(["pause.c", "-o", &format!("{}/pause", variable("OUT_DIR"))]);
    match command.status() {
        Ok(status) if status.success() => {}
        result => panic!("cannot compile pause.c with `{compiler}`: {result:?}"),
    }
}
