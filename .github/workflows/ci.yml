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

  audit:
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@v4
    - run: make audit
