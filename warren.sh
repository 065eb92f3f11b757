#!/usr/bin/env bash
# Everything a person types: see `./warren.sh help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
export WARREN_CACHE=$CACHE
# Outside the clone, so that a fresh clone does not build every dependency again.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$CACHE/target}
export PREVIOUS_RELEASE=569e7ab1
export WARREN_PREVIOUS_BIN=$CACHE/releases/$PREVIOUS_RELEASE/warren
export PATH=$PATH:$CACHE/bin
RUN=$ROOT/.warren
NODES=3
SEEDS=127.0.0.1:25672,127.0.0.1:25673,127.0.0.1:25674
cd "$ROOT"
# shellcheck source=deploy/package/architectures.sh
. deploy/package/architectures.sh

say() { printf '%s\n' "$*"; }
die() { printf 'warren.sh: %s\n' "$*" >&2; exit 1; }
amqp_port() { echo $((5671 + $1)); }
http_port() { echo $((15671 + $1)); }

# need GROUP...: installs what is missing of these groups of tests/tooling/setup/tools.txt, or exits.
need() { tests/tooling/setup/install.sh "$@" || die "install the missing tools by hand; tests/tooling/setup/tools.txt lists them"; }

# want GROUP...: the same for tools whose tests are skipped without them.
want() { tests/tooling/setup/install.sh "$@" || say "continuing without the tools that failed to install"; }

need_cargo() {
    [ -x "$HOME/.cargo/bin/cargo" ] && export PATH=$HOME/.cargo/bin:$PATH
    command -v cargo >/dev/null || die "cargo is missing: install a Rust toolchain (https://rustup.rs)"
    need build
    need_rocksdb
    own_builds "$CARGO_TARGET_DIR"
}

# The system's RocksDB where that fits, which patches/librocksdb-sys finds by itself; else one that is built once.
need_rocksdb() {
    [ -z "${ROCKSDB_LIB_DIR:-}" ] || return 0
    want rocksdb
    pkg-config --atleast-version=7.8 rocksdb && return 0
    local folder
    folder=$("$ROOT/patches/librocksdb-sys/compile.sh")
    export ROCKSDB_LIB_DIR=$folder ROCKSDB_STATIC=1
}

# own_builds DIRECTORY: has cargo build this clone's crates again if another clone has built there last. Cargo tells their
# crates apart only by the age of their files, and an older clone would get what a newer one has made.
own_builds() {
    [ "$(cat "$1/built-from" 2>/dev/null)" != "$ROOT" ] || return 0
    rm -rf "$1"/{*,*-linux-gnu/*}/.fingerprint/{warren,librocksdb-sys,base2histogram}-*
    mkdir -p "$1"
    printf '%s\n' "$ROOT" >"$1/built-from"
}

pid_of() {
    local pid
    pid=$(cat "$RUN/$1.pid" 2>/dev/null) || return 1
    # A pid can be given to another process later.
    grep -qz 'warren' "/proc/$pid/cmdline" 2>/dev/null || return 1
    echo "$pid"
}

ready() {
    curl -fs -m 2 "http://127.0.0.1:$(http_port "$1")/api/health/checks/ready-to-serve-clients" >/dev/null
}

in_use() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# other_protocols OFFSET: the node's flags for what it speaks besides AMQP, as far as the ports are free.
other_protocols() {
    local protocol port
    while read -r protocol port; do
        if in_use $((port + $1)); then
            say "port $((port + $1)) is in use by another program: node $(($1 + 1)) starts without --$protocol-listen" >&2
        else
            printf '%s\n' "--$protocol-listen" "127.0.0.1:$((port + $1))"
        fi
    done <<'EOF'
mqtt 1883
stomp 61613
stream 5552
web-mqtt 15675
web-stomp 15681
EOF
}

start_node() {
    local node=$1 offset=$(($1 - 1))
    pid_of "$node" >/dev/null && return 0
    local port
    for port in $((5672 + offset)) $((25672 + offset)) $((15672 + offset)) $((15692 + offset)); do
        ! in_use "$port" || die "port $port is in use by another program: stop that first"
    done
    local others
    mapfile -t others < <(other_protocols "$offset")
    mkdir -p "$RUN/$node"
    # What the nodes know each other by.
    [ -s "$RUN/cluster.secret" ] || (umask 077 && head -c 32 /dev/urandom | base64 >"$RUN/cluster.secret")
    nohup "$CARGO_TARGET_DIR/quick/warren" server --data-dir "$RUN/$node" --node-name "warren-$node" \
        --amqp-listen "127.0.0.1:$((5672 + offset))" \
        --cluster-listen "127.0.0.1:$((25672 + offset))" --cluster-advertise "127.0.0.1:$((25672 + offset))" \
        --cluster-secret-file "$RUN/cluster.secret" \
        "${others[@]}" \
        --http-listen "127.0.0.1:$((15672 + offset))" --metrics-listen "127.0.0.1:$((15692 + offset))" \
        --seeds "$SEEDS" --expect "$NODES" </dev/null >>"$RUN/$node.log" 2>&1 &
    echo $! >"$RUN/$node.pid"
}

# first_message FROM TO: sends a message through a durable queue, from one port to another.
first_message() {
    local report
    report=$("$CARGO_TARGET_DIR/quick/warren" bench run --quiet --messages 1 --durable --persistent \
        --uris "amqp://guest:guest@127.0.0.1:$1" --consumer-uris "amqp://guest:guest@127.0.0.1:$2" 2>&1) ||
        die "failed to send a message from port $1 to port $2: $report"
    say "sent to port $1, received from port $2"
}

up() {
    need_cargo
    need up
    say "building with the quick profile (the first build takes several minutes)"
    say "for benchmarks and production, use the faster binary of ./warren.sh package or cargo build --release"
    cargo build --profile quick --locked -p warren
    local node waited
    for node in $(seq "$NODES"); do start_node "$node"; done
    for node in $(seq "$NODES"); do
        waited=0
        until ready "$node"; do
            pid_of "$node" >/dev/null || {
                tail -n 20 "$RUN/$node.log" >&2
                die "node $node exited: see $RUN/$node.log"
            }
            waited=$((waited + 1))
            [ "$waited" -lt 300 ] || die "node $node is not ready after a minute: see $RUN/$node.log"
            [ $((waited % 25)) -ne 0 ] || say "waiting for node $node"
            sleep 0.2
        done
    done
    for node in $(seq "$NODES"); do first_message "$(amqp_port "$node")" "$(amqp_port $((node % NODES + 1)))"; done
    say "Three nodes are running. Connect with amqp://guest:guest@127.0.0.1:PORT,"
    say "any of the ports 5672, 5673, 5674. MQTT: 1883, 1884, 1885. STOMP: 61613, 61614, 61615."
    say "Stream protocol: 5552, 5553, 5554."
    say "Management UI: http://127.0.0.1:15672 (guest/guest). Logs and data: $RUN"
    say "Status: ./warren.sh status    Stop: ./warren.sh down"
}

down() {
    local node pid pids=()
    for node in $(seq "$NODES"); do
        pid=$(pid_of "$node") || continue
        pids[node]=$pid
        kill "$pid"
    done
    for node in "${!pids[@]}"; do
        pid=${pids[node]}
        for _ in $(seq 300); do
            [ -d "/proc/$pid" ] || break
            sleep 0.1
        done
        [ ! -d "/proc/$pid" ] || die "node $node (pid $pid) did not stop"
        say "node $node stopped"
        rm -f "$RUN/$node.pid"
    done
}

status() {
    local node up=0
    for node in $(seq "$NODES"); do
        if pid_of "$node" >/dev/null; then up=$((up + 1)); fi
    done
    say "$up of $NODES nodes are running"
    for node in $(seq "$NODES"); do
        if pid_of "$node" >/dev/null && ready "$node"; then
            exec "$CARGO_TARGET_DIR/quick/warren" status --node "http://127.0.0.1:$(http_port "$node")"
        fi
    done
    [ "$up" = "$NODES" ]
}

suites() {
    WARREN_BIN=${WARREN_BIN:-$CARGO_TARGET_DIR/debug/warren} "$CACHE/venv/bin/python" -m pytest -q "$@"
}

# run_tests [--all]
run_tests() {
    [[ $# = 0 || $* = --all ]] || die "usage: ./warren.sh test [--all]"
    need_cargo
    need python
    want lint clients test ${1:+all}
    # Incremental builds are slower the first time, and pay off only for a developer who builds repeatedly.
    [[ -d $CARGO_TARGET_DIR/debug && ${CI:-} != true ]] || export CARGO_INCREMENTAL=0
    # Without cached bytecode, each pytest worker would compile all tests.
    unset PYTHONDONTWRITEBYTECODE
    exec tests/tooling/runner/run.sh test "$@"
}

check() {
    need_cargo
    want lint
    exec tests/tooling/runner/run.sh check
}

clean() {
    down
    rm -rf "$RUN"
    say "removed $RUN"
}

bench() {
    need_cargo
    cargo build --release --locked -p warren
    exec "$CARGO_TARGET_DIR/release/warren" bench "$@"
}

# The package warren-features keeps a partial build from compiling dependencies again with other features.
build() {
    cargo build --locked -p warren -p warren-features --bin warren --test unified
}

# unit CRATE [ARGUMENT...]: the Rust tests of one crate.
unit() {
    [ $# -gt 0 ] || die "name a crate: ./warren.sh unit warren-queue"
    need_cargo
    cargo test --locked -p warren-features -p "$@"
}

# Regenerates the Helm chart's values schema and docs/reference/configuration.md from the settings.
schema() {
    need_cargo
    UPDATE_SCHEMA=1 cargo test --locked -p warren-features -p warren-config --test chart_schema
}

# Installs as much of the arm64 cross toolchain as it can. build.sh reports what is still missing.
need_arm64_toolchain() {
    [ -n "$(missing_cross_tool arm64)" ] || return 0
    want cross
    if ! has_rust_std arm64 && command -v rustup >/dev/null; then rustup target add "$(rust_target arm64)" || true; fi
}

# Installs llvm-profdata if it can. compile.sh reports if it is still missing.
need_profdata() {
    [ "${WARREN_PGO:-1}" != 0 ] && ! command -v "llvm-profdata-$(llvm_version)" >/dev/null || return 0
    rustup component add llvm-tools 2>/dev/null || want --system "llvm-$(llvm_version)"
}

# package [ARCHITECTURE...]
package() {
    check_architectures "$@" || exit 2
    need_cargo
    if [[ $(native_architecture) != arm64 && ($# = 0 || " $* " == *" arm64 "*) ]]; then need_arm64_toolchain; fi
    need package
    want rpm
    need_profdata
    own_builds "$CACHE/package"
    "$ROOT/deploy/package/build.sh" "$@"
    if [[ $# = 0 || " $* " == *" $(native_architecture) "* ]]; then
        "$ROOT/tests/operations/package/run.sh" "$CACHE/package/stage/$(native_architecture)/warren"
    fi
}

# qualify [PART...] [OPTION...], or qualify SUITE -- [ARGUMENT...]
qualify() {
    if [ "${2:-}" = -- ]; then
        # shellcheck source=tests/tooling/qualify/suites.sh
        . tests/tooling/qualify/suites.sh
        run_suite "$1" "${@:3}"
        return
    fi
    need_cargo
    need python
    cd tests && exec "$CACHE/venv/bin/python" -m tooling.qualify "$@"
}

usage() {
    cat <<'TEXT'
./warren.sh up          install what is missing, build, start three local nodes, and send the first messages
./warren.sh status      show the state of the three nodes
./warren.sh down        stop the nodes
./warren.sh clean       stop the nodes and delete their data
./warren.sh test        run the linters, the Rust tests, the simulator's first seeds and the Python suites
./warren.sh test --all  also test with a browser, deployment tools, the previous release and RabbitMQ, as CI does
./warren.sh check       run only the linters and type checkers
./warren.sh build       build the debug binary and print its path
./warren.sh unit        run the Rust tests of one crate: ./warren.sh unit warren-queue --lib
./warren.sh suite       run Python tests against the debug binary: ./warren.sh suite tests/protocols/mqtt -k will
./warren.sh schema      regenerate the files that are derived from the settings
./warren.sh package     build and test archives, packages and images: ./warren.sh package [amd64] [arm64]
./warren.sh bench       run the load generator: ./warren.sh bench run --help
./warren.sh qualify     run the long suites for a release, such as chaos and soak: ./warren.sh qualify --list
                        or one of them with its own arguments: ./warren.sh qualify chaos -- kill-leader --seconds 60
TEXT
}

case ${1:-help} in
    up) up ;;
    down) down ;;
    status) status ;;
    test) shift; run_tests "$@" ;;
    check) check ;;
    build) need_cargo; build; say "$CARGO_TARGET_DIR/debug/warren" ;;
    unit) shift; unit "$@" ;;
    suite) shift; need_cargo; need python; build; suites "$@" ;;
    clean) clean ;;
    package) shift; package "$@" ;;
    bench) shift; bench "$@" ;;
    schema) schema ;;
    qualify) shift; qualify "$@" ;;
    help | -h | --help) usage ;;
    *) usage >&2; exit 2 ;;
esac
