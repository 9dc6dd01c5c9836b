name: Nightly
on:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  verify-all:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
    - uses: actions/checkout@v4
      with:
        # The upgrade test builds the commit of the last release.
        fetch-depth: 0
    - uses: mamba-org/setup-micromamba@v2
    # As root, because the suites create network namespaces and install packages.
    - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make verify-all
