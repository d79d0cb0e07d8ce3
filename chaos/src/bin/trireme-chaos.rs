//! `trireme-chaos`: injects faults into a cluster under load and checks the recorded history.

fn main() -> std::process::ExitCode {
    chaos::cli::main()
}
