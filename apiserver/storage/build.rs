//! Compiles the protocol of key management plugins with protox, so that no protoc is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let protocol = protox::compile(["kms.proto"], ["proto"])?;
    let generator = tonic_prost_build::configure().bytes(".");
    Ok(generator.compile_fds(protocol)?)
}
