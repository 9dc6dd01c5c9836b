# Prepares a runner with Ubuntu, and runs suites of .ci/run on it. The other workflows call this one.
name: Suites
on:
  workflow_call:
    inputs:
      suite:
        description: A suite or a tier. Without one, the gate runs.
        type: string
        default: ""
      os:
        type: string
        default: ubuntu-24.04
permissions:
  contents: read

jobs:
  run:
    runs-on: ${{ inputs.os }}
    timeout-minutes: 360
    steps:
    - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      with:
        # Some suites build the commit of the last release.
        fetch-depth: 0
        persist-credentials: false
    - name: Prepare the machine
      run: |
        # A runner promises only 14 GB of free disk. Without its Helm, the suites install their pinned version.
        sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/local/bin/helm
        # Ubuntu's AppArmor restricts the user namespaces of container tools and browsers.
        sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
        # Tests start programs of the checkout as other users.
        chmod o+x "$HOME"
        rustup toolchain install
    - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1 # v6.3.0
      with: {python-version: "3.11"}
    - uses: actions/setup-java@b6effb05e454b25005698d916606bdc6ffcbf961 # v5.7.0
      with: {distribution: temurin, java-version: "17"}
    - uses: actions/setup-node@a0853c24544627f65ddf259abe73b1d18a591444 # v5.0.0
      with: {node-version: "20"}
    - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
      with: {go-version: "1.26", cache: false}
    - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      with: {init-shell: none, post-cleanup: none}

    # A repository has 10 GB for caches, which is too little for one per suite. So only the gate saves them.
    - uses: Swatinem/rust-cache@d1527c8f67ef9af357290475d4af4b0fab8f12e0 # v2.9.3
      with:
        shared-key: ${{ inputs.os }}
        save-if: ${{ inputs.suite == '' && github.ref == 'refs/heads/main' }}
    - uses: actions/cache/restore@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
      id: libraries
      with:
        key: libraries-${{ inputs.os }}-${{ hashFiles('tests/system/clients/*/pom.xml', 'tests/system/clients/*/go.sum') }}
        path: |
          ~/.m2/repository
          ~/go/pkg/mod

    # As root, because the suites create network namespaces and install packages. sudo would reset PATH, HOME and the limits.
    - name: Run ${{ inputs.suite || 'the gate' }}
      env:
        SUITE: ${{ inputs.suite }}
        FAIL_ON_SKIP: "1"
      run: |
        sudo --preserve-env env --unset XDG_RUNTIME_DIR "PATH=$PATH" "HOME=$HOME" "MAVEN_OPTS=-Duser.home=$HOME" \
          prlimit --nofile=65536 .ci/run ${SUITE:+"$SUITE"}

    - name: Let the caches read what root has written
      if: inputs.suite == ''
      run: sudo chown -R "$USER" "$HOME"
    - uses: actions/cache/save@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
      if: inputs.suite == '' && github.ref == 'refs/heads/main' && steps.libraries.outputs.cache-hit != 'true'
      with:
        key: ${{ steps.libraries.outputs.cache-primary-key }}
        path: |
          ~/.m2/repository
          ~/go/pkg/mod

    - name: Collect logs, reports and the inputs of crashes
      if: failure()
      run: |
        sudo find /tmp fuzz -type f -size -50M \( -name '*.log' -o -name 'report.*' -o -path 'fuzz/artifacts/*' \) -print0 |
          sudo tar --null --files-from - -czf logs.tar.gz
    - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
      if: failure()
      with:
        name: logs-${{ inputs.suite || 'gate' }}-${{ inputs.os }}-${{ github.run_attempt }}
        path: logs.tar.gz
        retention-days: 14
