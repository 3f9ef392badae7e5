//! Empty: `cargo package --workspace` needs a target other than the tests.
