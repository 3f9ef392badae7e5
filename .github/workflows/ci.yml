# Runs the gate on each push, and the gate and every slice each night. `.ci/checks` defines them.
# The date selects the seeds of each night's campaigns, so that both simulators run unused ones.
# This workflow passes actionlint, but has not run on GitHub yet.
name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  # Fixed, so that the lints of a new release cannot fail an old commit.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  select:
    runs-on: ubuntu-24.04
    outputs:
      checks: ${{ steps.list.outputs.checks }}
      date: ${{ steps.list.outputs.date }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        shell: bash
        run: |
          case $GITHUB_EVENT_NAME in
            push | pull_request) slices=lints ;;
            *) slices=$(.ci/run --list) ;;
          esac
          checks=$(printf 'gate\n%s\n' "$slices" | jq --raw-input --null-input --compact-output '[inputs]')
          echo "checks=$checks" >>"$GITHUB_OUTPUT"
          echo "date=$(date --utc +%Y%m%d)" >>"$GITHUB_OUTPUT"

  linux:
    needs: select
    name: ${{ matrix.check }}
    runs-on: ubuntu-24.04
    timeout-minutes: 130
    strategy:
      fail-fast: false
      matrix:
        check: ${{ fromJSON(needs.select.outputs.checks) }}
    env:
      CHECK: ${{ matrix.check }}
      # In seconds. On a new machine, a slice also makes the builds that it shares with the gate.
      SKIFF_CI_SLICE_LIMIT: 1800
      SKIFF_CAMPAIGN: ${{ needs.select.outputs.date }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of compatibility build the released commits.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The checks mount file systems and create network namespaces, which needs root.
      - run: |
          arguments=(--slice "$CHECK")
          [[ $CHECK != gate ]] || arguments=(--gate)
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "${arguments[@]}"

  other-systems:
    name: cargo test on ${{ matrix.system }}
    runs-on: ${{ matrix.system }}
    timeout-minutes: 70
    strategy:
      fail-fast: false
      matrix:
        system: [macos-latest, windows-latest]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # With CI set, a test would fail for the lack of a Linux tool, instead of being skipped.
      - run: env -u CI cargo test --workspace
