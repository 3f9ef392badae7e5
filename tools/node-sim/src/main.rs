//! The program of the node simulator.

use std::process::ExitCode;

#[cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]
fn main() -> ExitCode {
    skiff_node_sim::main()
}

#[cfg(not(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64")))]
fn main() -> ExitCode {
    eprintln!("error: the node simulator runs only on 64-bit Linux with glibc");
    ExitCode::from(2)
}
