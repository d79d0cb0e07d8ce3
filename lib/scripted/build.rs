//! Compiles the node agent's plugin protocols.

use std::error::Error;
use std::path::Path;

const DIR: &str = "../grpc-socket/proto";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={DIR}");
    let mut files = Vec::new();
    for entry in Path::new(DIR).read_dir()? {
        files.push(entry?.file_name().to_string_lossy().into_owned());
    }
    files.retain(|name| name.ends_with(".proto"));
    files.sort();
    tonic_prost_build::configure()
        .generate_default_stubs(true)
        .btree_map(".")
        .include_file("all.rs")
        .compile_fds(protox::compile(files, [DIR])?)?;
    Ok(())
}
