name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read

jobs:
  gate:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    uses: ./.github/workflows/suites.yml
    with:
      os: ${{ matrix.os }}

  # Too slow for the gate, so they run beside it.
  suite:
    # The nightly workflow has its own jobs for them.
    if: github.workflow != 'Nightly'
    strategy:
      fail-fast: false
      matrix:
        suite: [slow, chaos]
    uses: ./.github/workflows/suites.yml
    with:
      suite: ${{ matrix.suite }}

  laptop:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    defaults:
      run:
        shell: bash
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
    - run: rustup toolchain install
    - uses: Swatinem/rust-cache@d1527c8f67ef9af357290475d4af4b0fab8f12e0 # v2.9.3
      with:
        save-if: ${{ github.ref == 'refs/heads/main' }}
    - run: cargo build --locked --bin roster
    - name: A node starts, and keeps a config when it is killed
      run: |
        roster=target/debug/roster
        $roster server &
        $roster health --ready --wait --timeout 60s
        echo 'port: 80' | $roster config set shop.yaml -
        kill -9 $!
        wait || true
        $roster server &
        $roster health --ready --wait --timeout 60s
        $roster config get shop.yaml | grep 'port: 80'
        kill -9 $!
    # The tests send Unix signals, so they do not run on Windows.
    - if: runner.os == 'macOS'
      run: ulimit -Sn 4096 && cargo test --locked --no-fail-fast

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
    - run: rustup toolchain install
    # It keeps cargo-deny, too.
    - uses: Swatinem/rust-cache@d1527c8f67ef9af357290475d4af4b0fab8f12e0 # v2.9.3
      with:
        save-if: ${{ github.ref == 'refs/heads/main' }}
    - run: make audit
