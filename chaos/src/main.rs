//! `chaos`: the earlier name of `trireme-chaos`.

fn main() -> std::process::ExitCode {
    chaos::cli::main()
}
