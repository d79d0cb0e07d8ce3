//! Compiles the protocol definitions with protox, so that no protoc is needed.

use std::error::Error;

const RUNTIME: &[&str] = &["cri.proto"];
const PLUGINS_DIR: &str = "../lib/grpc-socket/proto";
const PLUGINS: &[&str] = &[
    "csi.proto",
    "device_plugin.proto",
    "dra.proto",
    "dra_beta.proto",
    "dra_health.proto",
    "plugin_registration.proto",
    "pod_resources.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    for (dir, files, has_server) in [("proto", RUNTIME, false), (PLUGINS_DIR, PLUGINS, true)] {
        println!("cargo:rerun-if-changed={dir}");
        tonic_prost_build::configure()
            .build_server(has_server)
            .btree_map(".")
            .compile_fds(protox::compile(files, [dir])?)?;
    }
    Ok(())
}
