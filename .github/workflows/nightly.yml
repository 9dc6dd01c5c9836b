name: Nightly
on:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
    - id: list
      shell: bash
      run: .ci/run --list deep interop release | jq --raw-input --null-input --raw-output '"suites=\([inputs])"' >> "$GITHUB_OUTPUT"

  suite:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    uses: ./.github/workflows/suites.yml
    with:
      suite: ${{ matrix.suite }}

  # It draws new random cases each night, and it keeps the caches from expiring.
  ci:
    uses: ./.github/workflows/ci.yml
