//! Compiles the protocol definitions with protox, so that no protoc is needed.
#![allow(
    clippy::disallowed_methods,
    reason = "a build script; it writes to OUT_DIR"
)]

use std::error::Error;
use std::path::Path;

use prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    let protos = [
        "etcd/kv.proto",
        "etcd/rpc.proto",
        "etcd/lock.proto",
        "etcd/election.proto",
    ];
    println!("cargo:rerun-if-changed=proto");
    let mut definitions = protox::compile(protos, ["proto"])?;
    let out = std::env::var("OUT_DIR")?;
    tonic_prost_build::configure()
        // Keys and values are slices of the buffer they arrived in, never copies.
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .compile_fds(definitions.clone())?;
    // For the JSON gateway, which needs no comments.
    for file in &mut definitions.file {
        file.source_code_info = None;
    }
    let encoded = definitions.encode_to_vec();
    std::fs::write(Path::new(&out).join("definitions.bin"), encoded)?;
    Ok(())
}
