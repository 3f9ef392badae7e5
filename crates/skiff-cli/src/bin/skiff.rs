//! The `skiff` program. Its code is a library, so that a fuzz target can call it.

/// A request makes dozens of small allocations, on which glibc's allocator spends about a seventh
/// of the server's time. Transparent huge pages stay off, because they add more memory than speed.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    skiff_cli::main()
}
