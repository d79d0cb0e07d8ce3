//! Compiles the CRI protocol definition with protox, so that no protoc is needed.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    tonic_prost_build::configure()
        .build_server(false)
        .btree_map(".")
        .compile_fds(protox::compile(["cri.proto"], ["proto"])?)?;
    Ok(())
}
