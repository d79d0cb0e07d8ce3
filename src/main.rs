//! The binary `trireme`: the allocator, the version and the web console. The rest is the library in `cli/`.

/// The store allocates and frees from many threads; jemalloc keeps its memory from fragmenting.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options. Freed memory returns to the system soon and without waiting for the next allocation, but not
/// before the store's next memtable would ask for it again. `.cargo/config.toml` sets the same for benchmarks, but
/// `cargo install --git` does not read that file.
#[allow(unsafe_code, reason = "jemalloc reads a C string from this symbol")]
#[unsafe(export_name = "malloc_conf")]
static MALLOC_CONF: &[u8; 60] = b"background_thread:true,dirty_decay_ms:5000,muzzy_decay_ms:0\0";

fn main() {
    trireme::main(trireme::Embedded {
        version: env!("LONG_VERSION"),
        console: include!(concat!(env!("OUT_DIR"), "/console.rs")),
    })
}
