//! The `skiff` program. Its code is a library, so that a fuzz target can call it.

/// A request makes dozens of small allocations, many of which another thread frees. glibc's allocator
/// spends a fifth of the server's time on them. Transparent huge pages stay off, because they would
/// add more memory than speed.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    skiff_cli::main()
}
