# What the scripts of this directory and of .ci share. Above all, it installs their tools in pinned versions.
# shellcheck shell=bash

# The scripts read the output of other programs.
export LC_ALL=C

fail() {
    echo "failed: $*" >&2
    exit 1
}

# needed_glibc FILE: the oldest glibc that has all symbols of a program or library.
needed_glibc() {
    readelf --version-info "$1" | sed -n 's/.*Name: GLIBC_\([0-9][0-9.]*\).*/\1/p' | sort -V | tail -n 1
}

# require TOOL...: puts the tools into PATH.
require() {
    local tool
    for tool; do
        case $tool in
            actionlint) provide "$tool" 1.7.12 from_conda actionlint ;;
            cargo-auditable) provide "$tool" 0.7.7 from_cargo ;;
            cargo-bundle-licenses) provide "$tool" 5.0.0 from_cargo ;;
            cargo-cyclonedx) provide "$tool" 0.5.10 from_cargo ;;
            cargo-deny) provide "$tool" 0.19.0 from_conda_or cargo-deny from_cargo ;;
            cargo-nextest) provide "$tool" 0.9.132 from_conda_or cargo-nextest from_cargo ;;
            cargo-zigbuild) provide "$tool" 0.24.1 from_pypi ;;
            helm) provide "$tool" 4.2.0 from_conda_or kubernetes-helm from_go helm.sh/helm/v4/cmd/helm ;;
            lychee) provide "$tool" 0.23.0 from_conda_or lychee from_cargo ;;
            mdbook) provide "$tool" 0.5.2 from_conda_or mdbook from_cargo ;;
            nfpm) provide "$tool" 2.48.0 from_go github.com/goreleaser/nfpm/v2/cmd/nfpm ;;
            shellcheck) provide "$tool" 0.11.0 from_conda shellcheck ;;
            ziglang) provide "$tool" 0.17.1 from_pypi ;;
            *) fail "there is no tool $tool" ;;
        esac
    done
}

# provide NAME VERSION INSTALLER...: all checkouts share one installation. The installers read `name`, `version` and `prefix`.
provide() {
    local name=$1 version=$2 prefix=${XDG_CACHE_HOME:-$HOME/.cache}/roster-tools/$1-$2
    mkdir -p "${prefix%/*}"
    {
        # Another checkout may be installing the same tool. macOS has no flock.
        if command -v flock > /dev/null; then flock 9; fi
        if [[ ! -e $prefix/installed ]]; then
            echo "installing $name $version into $prefix"
            rm -rf "$prefix"
            "${@:3}" 9>&-
            touch "$prefix/installed"
        fi
    } 9> "$prefix.lock"
    PATH=$prefix/bin:$PATH
}

from_cargo() { CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug --root "$prefix" "$name@$version"; }

from_conda() { micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$1==$version"; }

# from_conda_or PACKAGE INSTALLER...: a download takes much less time than a build.
from_conda_or() {
    if command -v micromamba > /dev/null; then
        from_conda "$1"
    else
        "${@:2}"
    fi
}

from_go() {
    command -v go > /dev/null || fail "$name is built with Go: install Go first"
    GOBIN=$prefix/bin go install "$1@v$version"
}

from_pypi() {
    python3 -m venv "$prefix" || fail "$name is installed with pip: install Python 3 with venv first"
    "$prefix/bin/pip" install --quiet --disable-pip-version-check --no-deps "$name==$version"
}
