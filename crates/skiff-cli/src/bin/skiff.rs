//! The `skiff` program. Its code is a library, so that a fuzz target can call it.

fn main() -> std::process::ExitCode {
    skiff_cli::main()
}
