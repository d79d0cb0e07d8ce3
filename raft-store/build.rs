//! Compiles the definitions of the log and of the protocol between members.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let protos = [
        "trireme/auth.proto",
        "trireme/log.proto",
        "trireme/peer.proto",
    ];
    println!("cargo:rerun-if-changed=proto");
    println!("cargo:rerun-if-changed=protocol/proto");
    let mut definitions = protox::compile(protos, ["proto", "protocol/proto"])?;
    let mut generator = tonic_prost_build::configure()
        // Keys and values are slices of the buffer they arrived in, never copies.
        .bytes(".")
        .codec_path("crate::codec::Codec");
    // The imported etcd definitions are compiled in raft-store-protocol.
    for file in &mut definitions.file {
        if !protos.contains(&file.name()) {
            file.service.clear();
            let package = file.package();
            generator =
                generator.extern_path(format!(".{package}"), format!("crate::pb::{package}"));
        }
    }
    Ok(generator.compile_fds(definitions)?)
}
