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
        "trireme/auth.proto",
        "trireme/log.proto",
        "trireme/peer.proto",
    ];
    println!("cargo:rerun-if-changed=proto");
    let mut definitions = protox::compile(protos, ["proto"])?;
    let out = std::env::var("OUT_DIR")?;
    let with_services = |is_auth: bool| {
        let mut selected = definitions.clone();
        for file in &mut selected.file {
            file.service
                .retain(|service| (service.name() == "Auth") == is_auth);
            // Comments refer to services by position, and Auth is the last.
            file.source_code_info.take_if(|_| is_auth);
        }
        selected
    };
    tonic_prost_build::configure()
        // Keys and values are slices of the buffer they arrived in, never copies.
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .compile_fds(with_services(false))?;
    // The trait of the Auth service has default methods, so that implementations of a part of it compile.
    let auth = Path::new(&out).join("auth");
    std::fs::create_dir_all(&auth)?;
    tonic_prost_build::configure()
        .out_dir(auth)
        .extern_path(".etcdserverpb", "crate::pb::etcdserverpb")
        .generate_default_stubs(true)
        .compile_fds(with_services(true))?;
    // For the JSON gateway, which needs no comments.
    for file in &mut definitions.file {
        file.source_code_info = None;
    }
    let encoded = definitions.encode_to_vec();
    std::fs::write(Path::new(&out).join("definitions.bin"), encoded)?;
    Ok(())
}
