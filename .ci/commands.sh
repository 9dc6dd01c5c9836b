# shellcheck shell=bash disable=SC2034,SC2154,SC2209 # The variables are those of steps.sh. `isolated=env` names a command.
# The commands of the suites in .ci/suites. Each suite builds and installs all that it needs.

# The gate uses only the debug build, because the release build alone would take most of its 30 minutes.

suite_lint() {
    step format cargo fmt --all --check
    step ruff tests/system/run ruff check tests/system
    step ruff-format tests/system/run ruff format --check tests/system
    step scripts .ci/lint-scripts
    step eslint .ci/lint-javascript
    pytest suites tests/system/ci
}

suite_clippy() {
    # The feature `protoc` generates `proto/generated` again.
    cp -r proto/generated "$logs/.generated"
    step clippy cargo clippy --locked --all-targets --all-features -- -D warnings
    # `--all-targets` leaves out the program that plain `cargo test` does not run.
    step clippy-slow cargo clippy --locked --test slow --all-features -- -D warnings
    step proto diff -r "$logs/.generated" proto/generated
}

suite_test() {
    # With more random cases than `.cargo/config.toml` asks for.
    compile && THOROUGH=1 PROPTEST_CASES=24 SIM_TIMINGS=2 \
        cargo_test test --no-fail-fast --config 'target."cfg(unix)".runner=".ci/portable"'
}

suite_protocols() { slow_tests protocols 'binary(slow) & test(/^server::/)'; }

suite_cost() { compile --features load --test bench && cargo_test cost --features load --test bench cost::; }

faults=kill-follower,kill-leader,kill-all,pause,freeze,proxy-reset,move-clients,emptied-disk,hanging-leader-disk,damaged-file,rolled-back-disk,cut-off,one-way,bandwidth-limit,connection-storm
# Debug nodes cannot carry the load under which deadlines are judged. The suite `chaos` judges them.
suite_recovery() { compile && roster=$debug chaos recovery --ignore-deadlines --duration 30s --faults "$faults"; }

# These tests mostly wait, so there are more workers than cores. With more than four, debug nodes and starting JVMs starve each other.
suite_clients() { compile && pytest clients tests/system/clients --numprocesses 4 --roster "$debug"; }

# The tier `deep`.

suite_slow() {
    slow_tests slow 'binary(slow) - test(/^server::/)'

    local units='kind(lib) & test(::slow_)'
    # This test preloads a library.
    [[ $OSTYPE == linux* ]] || units+=' - test(repeats_itself_exactly)'
    THOROUGH=1 workers=num-cpus slow_tests slow-units "$units" --run-ignored only
}

suite_sim() {
    compile || return
    cargo_test sim-raft --lib -- --ignored tests::sim::many node::tests::steps
    cargo_test sim-links --lib -- --ignored tests::sim::links
    cargo_test sim-loss --lib -- --ignored --nocapture sim::packet_loss::elections
    cargo_test formation --lib -- --ignored up_to_six_nodes
    cargo_test sim --test sim -- --ignored --skip replay --skip pairs:: --nocapture
}

suite_pairs() {
    compile || return
    cargo_test pairs --test sim -- --ignored pairs::all_pairs
    cargo_test pairs-raft --lib -- --ignored sim::pairs::all_pairs
}

suite_chaos() {
    build || return
    chaos chaos --duration 30s --faults "$faults"
    # The nodes inherit the variable.
    step add-key "$roster" encryption add-key "$logs/.keys" &&
        ROSTER_ENCRYPTION_KEY_FILE=$logs/.keys chaos chaos-encrypted --duration 60s --faults "$faults"
}

suite_fuzz() { prepare compile-fuzz .ci/fuzz --build && step fuzz "$isolated" .ci/fuzz; }

# The tier `interop`.

suite_docs() {
    step rustdoc env RUSTDOCFLAGS='-D warnings' cargo doc --locked --no-deps --all-features
    script book .ci/book
}

suite_frameworks() { build && pytest frameworks tests/system/frameworks --numprocesses 3 -raP; }

suite_ai() { build && pytest ai tests/system/ai --numprocesses 2; }

suite_discovery() {
    debian dnsmasq-base && build || return
    pytest xds tests/system/discovery/xds
    # The resolv.conf of the isolation allows one attempt, so Go's resolver would never try a second node.
    isolated=env pytest dns tests/system/discovery/dns
}

# PostgreSQL needs a user other than root, and listens only on a Unix socket.
suite_dumps() { debian postgresql && build && isolated=env pytest dumps tests/system/dumps; }

suite_kubernetes() {
    compile -p roster-bridge --features kubernetes && cargo_test kubernetes-units -p roster-bridge --features kubernetes
    build && pytest kubernetes tests/system/kubernetes
}

install_chromium() { command -v "${CHROMIUM:-chromium}" > /dev/null || debian chromium; }

suite_browser() {
    install_chromium
    # Ubuntu has no such package, so there the suite uses an installed `firefox`.
    if apt-cache show firefox-esr &> /dev/null; then debian firefox-esr; fi
    debian nginx-light && build && script browser tests/system/console/run
}

suite_keycloak() {
    install_chromium
    build && pytest keycloak tests/system/keycloak
}

# The tier `release`.

suite_properties() {
    # With more random cases than `.cargo/config.toml` asks for.
    compile && THOROUGH=1 PROPTEST_CASES=256 POWER_CUTS=150 SIM_TIMINGS=8 cargo_test properties --no-fail-fast
    compile --test slow && BIT_FLIPS=10 cargo_test bit-flips --test slow after_a_flipped_bit
}

suite_schedules() {
    build || return
    chaos chaos-default
    chaos chaos-random --duration 100s --faults "$faults"
    # Clients must move to another node shortly before a cut heals.
    chaos chaos-cut-off-3 --schedule cut-off:3@0s,kill-follower:1@2.7s,kill-leader:2@7.8s
    chaos chaos-one-way-3 --schedule pause:3@0s,one-way:3@4.4s,kill-follower:1@6.1s,kill-majority:1@11s
    chaos chaos-one-way-5 --nodes 5 --schedule one-way:1@0s,pause:4@1.8s
    chaos chaos-one-way-pause-5 --nodes 5 --schedule one-way:1@0s,pause:5@0.6s
    chaos chaos-cut-off-5 --nodes 5 --schedule cut-off:2@0s,kill-leader:3@0.1s,kill-leader:1@5.6s
    chaos chaos-non-voters --non-voters 2 --schedule kill-non-voters:1@0s,emptied-disk:4@8s,cut-off:5@10s,kill-leader:2@14s,kill-all@22s
    # These faults outlast every lease.
    chaos chaos-long-outage --schedule long-outage:1@0s
    chaos chaos-long-freeze --schedule long-freeze:2@0s
    chaos chaos-long-cut-off --schedule long-cut-off:3@0s
    chaos chaos-lost-voter --schedule lost-voter:1@0s
    chaos chaos-lost-non-voter --non-voters 1 --schedule lost-non-voter:4@0s
    chaos chaos-copied-directory --schedule copied-directory:3@0s
    chaos chaos-disks --duration 1s --faults hanging-disk,hanging-leader-disk,full-disk,failing-sync
    chaos chaos-partial --duration 1s --faults broken-link,blocked-port,slow-disks
}

suite_controls() {
    build || return
    pytest controls tests/system/chaos/test_controls.py
    # These tests create their own network namespaces, which stand for machines.
    isolated=env pytest deployed tests/system/chaos/test_deployed.py
}

suite_failpoints() {
    # Building this test also builds the debug binary with the feature.
    compile --features failpoints --test cluster && pytest failpoints tests/system/chaos/test_failpoints.py --roster "$debug"
}

suite_faults() { debian haproxy nftables dnsmasq-base && build && pytest faults tests/system/faults --numprocesses 2 -raP; }

suite_upgrade() { build && patience=6000 script upgrade tests/system/upgrade/run; }

suite_alerts() { debian prometheus prometheus-alertmanager && build && pytest alerts tests/system/alerts; }

suite_cluster() {
    build load && compile --test slow --test server || return
    ROSTER_TEST_BINARY=$roster cargo_test cluster --test slow -- --ignored --nocapture --test-threads 4
    cargo_test server-slow --test server -- --ignored
}

suite_overload() {
    build load || return
    pytest overload tests/system/overload -raP
    chaos chaos-overload --duration 60s --faults cpu-limit,flood,kill-leader
}

suite_bench() {
    compile --features load --test bench && cargo_test bench --features load --test bench -- --skip cost::
    debian wrk && build load && pytest compare tests/system/compare
}

suite_deploy() {
    debian nginx-light libnginx-mod-stream haproxy prometheus systemd systemd-container mmdebstrap debian-archive-keyring || return
    compile && pytest readme tests/system/deploy/test_readme.py --roster "$debug"
    build load || return
    pytest deploy-files tests/system/deploy/test_files.py
    # These tests create their own network namespaces, which stand for machines.
    isolated=env pytest deploy tests/system/deploy/test_guides.py
}

suite_endurance() {
    compile && cargo_test soak --lib -- --ignored node::tests::hour
    pytest endurance-judge tests/system/endurance/test_judge.py &&
        build heap-metric && pytest endurance tests/system/endurance/test_endurance.py -raP
}

suite_platforms() {
    local target=x86_64-pc-windows-gnu
    step cross-check .ci/cross-check
    debian wine64 wine gcc-mingw-w64-x86-64-win32 &&
        prepare install-windows rustup target add "$target" &&
        patience=3600 prepare build-windows cargo build --locked --bin roster --target "$target" &&
        pytest wine tests/system/platforms/test_wine.py --roster "target/$target/debug/roster.exe"
}

suite_packages() {
    debian qemu-user binutils rpm || return
    packages amd64 && pytest glibc tests/system/platforms/test_{packages,installed,glibc}.py --roster target/binaries/amd64/roster
    packages arm64 && pytest arm64 tests/system/platforms/test_{packages,arm64}.py --roster target/binaries/arm64/roster
    prepare cargo-install cargo install --locked --git "file://$PWD" roster --root "$logs/.installed" &&
        pytest installed tests/system/platforms/test_installed.py --roster "$logs/.installed/bin/roster"
}

# guest NAME PACKAGE [FLAG...]: runs tests/system/deploy/test_NAME.py with the packaged binary in a virtual machine.
guest() {
    debian mmdebstrap debian-archive-keyring qemu-system-x86 qemu-utils e2fsprogs iproute2 openssh-client "$2" && packages amd64 &&
        pytest "$1" "tests/system/deploy/test_$1.py" --roster target/binaries/amd64/roster "${@:3}"
}

previous_releases() { patience=6000 prepare install-previous tests/system/upgrade/run --install; }

suite_systemd() { prepare install-pack deploy/package/pack --install && previous_releases && guest systemd systemd-container; }

# In these two suites the tests share a cluster, so those after a failure would only wait for their timeouts.
suite_docker() {
    guest docker buildah --exitfirst
    debian buildah debootstrap procps && isolated=env patience=5000 pytest image tests/system/deploy/test_image.py
}

suite_kubelet() { previous_releases && guest kubelet buildah --exitfirst; }
