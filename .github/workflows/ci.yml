name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        include:
        - {os: ubuntu-24.04, command: verify}
        - {os: ubuntu-24.04-arm, command: verify}
        - {os: macos-15, command: test}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
    - uses: actions/checkout@v4
    - run: make ${{ matrix.command }}

  laptop:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-15, windows-2025]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
    - uses: actions/checkout@v4
    - run: cargo build --locked --bin roster
    - name: A node starts, and keeps a config when it is killed
      run: |
        roster=target/debug/roster
        $roster server &
        $roster health --ready --wait 60s
        echo 'port: 80' | $roster config set shop.yaml -
        kill -9 $!
        wait || true
        $roster server &
        $roster health --ready --wait 60s
        $roster config get shop.yaml | grep 'port: 80'
        kill -9 $!

  audit:
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@v4
    - run: make audit
