# shellcheck shell=bash disable=SC2034,SC2154,SC2209 # .ci/run shares its variables with this file. `isolated=env` names a command.
# The steps of which the suites consist. A step that fails also fails the whole run, at its end.

# macOS has no `timeout`. Homebrew's coreutils install it as `gtimeout`.
if ! timeout=$(command -v timeout || command -v gtimeout); then
    echo "skipped: the time limits of the steps. They need \`timeout\` of GNU coreutils (macOS: brew install coreutils)" |
        tee "$logs/time-limits"
fi

# Tests must not contact other machines. So what they need is downloaded in steps of its own.
isolated=.ci/isolated
if ! "$isolated" true; then
    isolated=env
    echo 'skipped: the proof that tests stay on this machine. It needs iproute2 and the right to create network namespaces' |
        tee "$logs/isolation"
elif "$isolated" bash -c 'echo > /dev/udp/192.0.2.1/9; true' > /dev/null; then
    failed+=("isolation (a packet to another machine was not noticed)")
fi

# within SECONDS NAME COMMAND...: runs a command, logs its output, and returns its status.
within() {
    local seconds=$1 name=$2
    shift 2
    printf '\n== %s: %s\n' "$name" "$*"
    ${timeout:+"$timeout" --kill-after=10 "$seconds"} "$@" 2>&1 | tee "$logs/$name"
    local status=${PIPESTATUS[0]}
    case $status in
        0) ;;
        124 | 137) failed+=("$name (timeout)") ;;
        *) failed+=("$name") ;;
    esac
    return "$status"
}

# step NAME COMMAND...: runs tests in the time that the suite has left.
step() {
    if ((tested >= allowed)); then
        failed+=("$1 (not run)")
        return 1
    fi

    local start=$SECONDS
    within $((allowed - tested)) "$@"
    local status=$?
    tested=$((tested + SECONDS - start))
    return "$status"
}

# prepare NAME COMMAND...: builds or installs something, within $patience seconds.
prepare() { within "${patience:-3000}" "$@"; }

# build [FEATURE]: builds $roster with the features of the packages, and optionally one more. A failed build is not tried again.
roster=target/release/roster
built=
build() {
    local name=release${1:+-$1}
    if [[ $built != "$name" ]]; then
        prepare "$name" cargo build --locked --release --bin roster --features "kubernetes ${1-}"
        build_status=$?
        built=$name
    fi
    return "$build_status"
}

# packages ARCH: builds target/dist and target/binaries/ARCH/roster, unless they are of this commit.
packages() { patience=14400 prepare "packages-$1" deploy/package/release "$1"; }

# compile [FLAG...]: builds tests, and with them $debug, before they run without a network.
debug=target/debug/roster
compile() { prepare compile cargo test --locked --no-run "$@"; }

# debian PACKAGE...: installs missing packages of Debian or Ubuntu. Where that is not possible, the suites name what they skip.
debian() {
    if ((EUID == 0)) && command -v apt-get > /dev/null && ! dpkg -s "$@" &> /dev/null; then
        prepare "install-$1" env DEBIAN_FRONTEND=noninteractive \
            sh -c 'apt-get update -qq && apt-get install -qq --no-install-recommends --no-upgrade "$@"' apt "$@"
    fi
}

# script NAME PATH: lets a script install its tools, and then runs it without a network.
script() { prepare "install-$1" "$2" --install && step "$1" "$isolated" "$2"; }

# pytest NAME PATH [FLAG...]: installs what the tests in PATH need, and then runs them without a network.
pytest() {
    prepare "install-$1" tests/system/run pytest "${@:2}" --quiet --numprocesses 0 --install &&
        step "$1" "$isolated" tests/system/run pytest "${@:2}" --verbose
}

# cargo_test NAME FLAG...: runs compiled tests without a network.
cargo_test() { step "$1" "$isolated" cargo test --locked "${@:2}"; }

# slow_tests NAME FILTER [FLAG...]: runs tests that plain `cargo test` leaves out, each in a process and a network of its own.
# Most of them wait, so there are more workers than cores.
slow_tests() {
    local runner=$PWD/.ci/portable
    [[ $isolated == env ]] || runner="$PWD/$isolated\", \"$runner"
    prepare install-nextest .ci/nextest --install && compile --lib --test slow &&
        step "$1" .ci/nextest --lib --test slow --config "target.\"cfg(unix)\".runner=[\"$runner\"]" \
            --test-threads "${workers:-$(($(getconf _NPROCESSORS_ONLN) * 2 + 1))}" --filterset "${@:2}"
}

# chaos NAME FLAG...: runs `roster chaos`. An inconclusive run (exit code 3) is repeated once, because the machine may have stalled.
chaos() {
    step "$1" "$isolated" "$roster" chaos "${@:2}"
    local status=$?
    ((status == 3)) || return "$status"

    unset "failed[$((${#failed[@]} - 1))]"
    step "$1-again" "$isolated" "$roster" chaos "${@:2}"
}
