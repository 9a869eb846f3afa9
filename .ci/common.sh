# shellcheck shell=bash
# What .ci/run and .ci/long share: phases with their times, the real parts that tests need, and the ignored tests.

# A CI service builds nothing twice, so the data for that would only cost time.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0
# The folder with the released programs. docs/internals/contributing.md says how to build them.
export RELAIS_RELEASED=${RELAIS_RELEASED:-$PWD/../shared/released}

cache=${XDG_CACHE_HOME:-$HOME/.cache}/relais-ci
export PATH=$PATH:$cache/servers/bin:$cache/python/bin:$cache/tools/bin

# The only skips that are allowed. No script can install these parts, so a test that needs one is listed as not run on
# a machine that lacks it. Each entry has the words of the test's reason, and a command that finds the part.
declare -A may_lack=(
    ["IPv6"]="grep -qs '^0\{31\}1' /proc/net/if_inet6"
    ["SQL Server"]="printenv RELAIS_TEST_MSSQL | grep . >/dev/null"
)

phase='' began=0 phases=()
# Ends the phase before, and begins the next.
phase() {
    [ -z "$phase" ] || phases+=("$(printf '%5d s  %s' $((SECONDS - began)) "$phase")")
    phase=$1 began=$SECONDS
    [ -z "$phase" ] || echo "== $phase"
}

# Installs Debian packages unless the program $1 is there.
install() {
    command -v "$1" >/dev/null || { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq "${@:2}"; }
}

# Installs a Python package that has a program of the same name.
install_python() {
    [ -x "$cache/python/bin/$1" ] || { python3 -m venv "$cache/python" && "$cache/python/bin/pip" install --quiet "$1"; }
}

# Installs the program $1 from the package $2 of conda-forge.
install_from_conda() {
    [ ! -x "$cache/tools/bin/$1" ] || return 0
    micromamba create --yes --quiet --prefix "$cache/tools/$2" --channel conda-forge "$2"
    mkdir -p "$cache/tools/bin"
    ln -sf "$cache/tools/$2/bin/$1" "$cache/tools/bin"
}

# Installs Python of the version $2 with some packages, as the program $1. A link would not find those packages.
install_other_python() {
    local python=$cache/$1/bin/python program=$cache/python/bin/$1
    [ -x "$program" ] || micromamba create --yes --quiet --prefix "$cache/$1" --channel conda-forge "python=$2" pip
    # A cached environment may lack a package. If it has them all, pip asks no index.
    "$python" -m pip install --quiet --disable-pip-version-check "${@:3}"
    printf '#!/bin/sh\nexec "%s" "$@"\n' "$python" >"$program"
    chmod +x "$program"
}

# Debian's Node.js is too old, so this script doesn't install it.
require_node() {
    node --eval 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' || {
        echo "The tests need Node.js 26 or later. Install it from https://nodejs.org, and put it on the PATH." >&2
        return 1
    }
}

install_real_parts() {
    install curl curl
    install jq jq
    install strace strace
    install promtool prometheus
    require_node
    install mkfs.xfs xfsprogs
    install ip iproute2
    install nft nftables
    install cron cron
    install haproxy --no-install-recommends haproxy
    install squid --no-install-recommends squid
    install nginx --no-install-recommends nginx-light
    install podman --no-install-recommends podman
    install runc runc
    install catatonit catatonit
    install busybox busybox-static
    install_python aiosmtpd
    install_from_conda mdbook mdbook
    install_other_python python-old 3.10 pytest django django-tasks pydantic 'sentry-sdk<3' opentelemetry-sdk \
        'celery==5.4.*'
    install_other_python python-new 3.13 pytest 'django>=6' django-stubs mypy pydantic 'psycopg[binary]' sqlalchemy \
        'sentry-sdk>=3' opentelemetry-sdk opentelemetry-exporter-otlp-proto-http 'celery==5.7.*'
    worker/copy/tests/install-servers "$cache/servers"
}

# Runs the function $1 beside the build, which needs nothing that it installs.
begin_installing() {
    mkdir -p target "$cache"
    "$1" >target/install.log 2>&1 &
    installing=$!
}

finish_installing() {
    wait "$installing" || {
        cat target/install.log
        echo "A part that the tests need could not be installed. The lines above say which." >&2
        exit 1
    }
}

# A new checkout begins with the dependencies that an earlier run on this machine has compiled for the profile $1, if
# there was one. The project's own packages are always built anew.
restore_dependencies() {
    if [ ! -e "target/$1" ] && [ -f "$cache/$1.tar" ]; then
        tar --extract --file "$cache/$1.tar" || rm -rf "target/$1"
    fi
}

save_dependencies() {
    tar --create --format posix --file "$cache/$1.new" --exclude '*relais*' "target/$1/build" &&
        mv "$cache/$1.new" "$cache/$1.tar" || echo "The compiled dependencies could not be saved for the next run."
}

# Runs a cargo command whose tests print their times, and adds its output to target/tests.log.
timed() {
    local host
    host=$(rustc --print host-tuple | tr 'a-z-' 'A-Z_')
    env "CARGO_TARGET_${host}_RUNNER=$PWD/.ci/timed" "$@" 2>&1 | tee -a target/tests.log
}

# Sorts the ignored tests into the arrays `needing`, `long`, `guest_only` and `lacking`, by their reasons.
sort_ignored_tests() {
    local listed names name reason part
    listed=$(cargo test --quiet --workspace --tests -- --list --ignored)
    mapfile -t names < <(sed -n 's/: test$//p' <<<"$listed")
    # Only a run prints the reasons. These tests are ignored, so it runs none of them.
    listed=$(cargo test --workspace --tests -- --exact "${names[@]}" 2>/dev/null)
    needing=() long=() guest_only=() lacking=() not_run=()
    while read -r name reason; do
        for part in "${!may_lack[@]}"; do
            if [[ $reason == *"$part"* ]] && ! eval "${may_lack[$part]}"; then
                lacking+=("$name") not_run+=("$name: this machine has no $part")
                continue 2
            fi
        done
        case $reason in
        *guest* | *"cgroup v2"*) guest_only+=("$name") ;;
        long:*) long+=("$name") ;;
        *) needing+=("$name") ;;
        esac
    done < <(sed -n 's/^test \(.*\) \.\.\. ignored, /\1 /p' <<<"$listed")
    [ $((${#needing[@]} + ${#long[@]} + ${#guest_only[@]} + ${#lacking[@]})) = ${#names[@]} ] || {
        echo "An ignored test has no reason, so no command would run it." >&2
        exit 1
    }
}

summary() {
    phase ""
    echo "== the slowest tests"
    sed -n 's/^test \(.*\) \.\.\. ok <\([0-9]*\)\.[0-9]*s>$/\2 \1/p' target/tests.log | sort --numeric-sort --reverse |
        awk 'NR <= 20 { printf "%5d s  %s\n", $1, $2 }'
    echo "== the phases"
    printf '%s\n' "${phases[@]}"
    printf '%5d s  in all\n' $SECONDS
    [ ${#not_run[@]} = 0 ] || printf 'SKIPPED %s\n' "${not_run[@]}"
    [ -n "${RELAIS_TEST_MSSQL:-}" ] ||
        echo "SKIPPED SQL Server in the tests that all databases share: they ran without it, as RELAIS_TEST_MSSQL is not set"
}
