# Every recipe is one word. `just` alone lists them.

set positional-arguments

_list:
    @just --list --unsorted

# check formatting, lints and rustdoc; changes no files
check:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    RUSTDOCFLAGS=-Dwarnings cargo doc --workspace --no-deps

# apply clippy's automatic fixes and format the code
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# run all tests, with cargo-nextest if installed (doctests always use cargo test)
test *args:
    if cargo nextest --version >/dev/null 2>&1; then \
        cargo nextest run --workspace "$@" && cargo test --workspace --doc; \
    else \
        cargo test --workspace "$@"; \
    fi

# kill, pause and partition real processes under load for minutes; prints faults and findings
soak *args:
    cargo test --release --package skiff-cli --test live -- --ignored --skip upgrade:: --nocapture --test-threads 1 "$@"
    cargo test --release --package skiff-cli --test kernel -- --ignored --nocapture --test-threads 1 "$@"
    cargo test --release --package skiff-cli --test it -- big_snapshots:: etcd::memory:: --ignored --nocapture "$@"
    SKIFF_OUTCOME_ROUNDS=1000 cargo test --release --package skiff-raft --test it outcomes:: -- --nocapture "$@"
    cargo test --release --package skiff-raft --test it durable:: -- --ignored --nocapture --test-threads 1 "$@"

# regenerate the core's golden transcripts; review the diff before committing
golden:
    UPDATE_GOLDENFILES=1 cargo test --package skiff-tests --test core
    git diff --stat -- crates/skiff-core/tests

# run the tests that need mutants, then search for every mutant (`--smoke`, `--only NAME`)
mutants *args:
    cargo run --package skiff-mutants -- test
    cargo run --package skiff-mutants -- run sim --mutants "$@"

# run three processes with durable logs, and kill one periodically
demo *args:
    cargo run -- demo "$@"

# measure commands per second and compare with this machine's limits
bench *args:
    cargo run --release -p skiff-cli -- bench "$@"

# build the API documentation and open it in a browser
doc:
    cargo doc --workspace --no-deps --open

# build the manual as a searchable site in target/book/book
book:
    .ci/tools book
    .ci/book

# check licences, advisories and duplicate versions (needs cargo-deny)
deny:
    cargo deny check

# check spelling (needs typos)
typos:
    typos

# check the minimum Rust version for Linux, macOS and Windows
msrv:
    .ci/tools minimum-rust
    .ci/platforms

# test a rolling upgrade from 0.1.3 and back under checked load, and the refusal of 0.1.2
upgrade-test:
    compat/upgrade-test

# test each way to install the committed tree, with a cluster whose leader is killed
install-test *args:
    .ci/install-test "$@"

# build all release artifacts in target/dist; publishes nothing
release *platforms:
    .ci/tools release
    release/build "$@"

# install each `release` artifact and run it as a cluster, then test the manifests (needs root)
release-test:
    .ci/tools release-test test-programs etcd-clients containers
    release/test
    system-tests/containers/run "${CARGO_TARGET_DIR:-target}"/dist/skiff-[0-9]*-"$(uname -m)".oci.tar
    system-tests/containers/run "${CARGO_TARGET_DIR:-target}"/dist/skiff-etcd-*-"$(uname -m)".oci.tar --only etcd-image
    system-tests/platforms/tools linux-x64-musl linux-arm64-gnu linux-arm64-musl win32-x64
    system-tests/platforms/run linux-arm64-gnu win32-x64 --dist "${CARGO_TARGET_DIR:-target}/dist"
    system-tests/platforms/run linux-x64-musl linux-arm64-musl --dist "${CARGO_TARGET_DIR:-target}/dist"

# print the licence notices to ship with the `skiff` binary (needs Node.js)
notices:
    @node bindings/node/scripts/notices.js skiff-cli

# check that the core builds without the standard library
nostd:
    .ci/no-std

# run the CI gate and the slices that fit into 70 minutes (`--gate`, `--slice NAME`, `--release`)
ci *args:
    .ci/run "$@"
