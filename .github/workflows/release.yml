# Builds the artifacts of a release, and publishes nothing. release/README.md describes the steps.
# This workflow passes actionlint, but has not run on GitHub yet.
name: Release

on:
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

defaults:
  run:
    shell: bash

jobs:
  # On Linux, this addon links only with a workaround.
  windows-addon:
    runs-on: windows-latest
    timeout-minutes: 60
    env:
      CARGO_PROFILE_RELEASE_LTO: fat
      CARGO_PROFILE_RELEASE_OPT_LEVEL: 3
      # Users then need no Visual C++ runtime.
      RUSTFLAGS: -C target-feature=+crt-static
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: npm run build && node examples/readme.js
        working-directory: bindings/node
      - uses: actions/upload-artifact@v4
        with:
          name: win32-x64
          path: bindings/node/skiff.node

  artifacts:
    needs: windows-addon
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The images take their C libraries from Debian. Buildah needs the privileges for its mounts.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - uses: actions/download-artifact@v4
        with:
          name: win32-x64
          path: target/addons/win32-x64
      - run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install --yes python3-venv
          .ci/tools rust-targets release
          SKIFF_ADDONS=target/addons release/build
          test ! -e target/dist/TEST-ONLY.txt
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist

  # Runs the artifacts natively, where `just release-test` can at most emulate.
  native:
    needs: artifacts
    runs-on: ${{ matrix.system }}
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, macos-15-intel, windows-latest, ubuntu-24.04-arm]
    steps:
      - uses: actions/checkout@v4
        with:
          path: source
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: |
          echo '{}' >package.json
          npm install --ignore-scripts ./dist/skiff-raft-*.tgz
          cp source/bindings/node/examples/readme.js .
          node readme.js | grep 'cluster agreed'
      - if: runner.os == 'Windows'
        run: 7z e dist/skiff-*.zip '*/skiff.exe' && ./skiff.exe demo
      - if: runner.os == 'Linux'
        run: |
          for archive in dist/skiff-*-aarch64*.tar.gz; do
            tar -xzf "$archive"
            "$(basename "$archive" .tar.gz)/skiff" demo
          done
