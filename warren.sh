#!/usr/bin/env bash
# Everything a person types: see `./warren.sh help`.
set -euo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
export WARREN_CACHE=$CACHE
# Outside the clone, so that a fresh clone does not build every dependency again.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$CACHE/target}
PREVIOUS_RELEASE=b1f76911
export WARREN_PREVIOUS_BIN=$CACHE/releases/$PREVIOUS_RELEASE/warren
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

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        die "needs root (or sudo) for: $*"
    fi
}

# Installs what is missing of these Debian packages.
need_packages() {
    command -v dpkg-query >/dev/null || die "tests install Debian packages; install these by hand: $*"
    local missing=() package
    for package in "$@"; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    say "installing: ${missing[*]}"
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# need_programs PROGRAM:PACKAGE...: installs the packages whose programs are missing, with whatever this system
# installs packages with.
need_programs() {
    local missing=() pair
    for pair in "$@"; do
        command -v "${pair%%:*}" >/dev/null || missing+=("${pair#*:}")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    say "installing: ${missing[*]}"
    install_packages "${missing[@]}" || die "install these by hand: ${missing[*]}"
}

install_packages() {
    if command -v apt-get >/dev/null; then
        as_root apt-get update -qq
        as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@" >/dev/null
    elif command -v dnf >/dev/null; then
        as_root dnf install -y -q "$@"
    elif command -v zypper >/dev/null; then
        as_root zypper --quiet --non-interactive install "$@"
    elif command -v pacman >/dev/null; then
        as_root pacman -S --noconfirm --needed "$@"
    else
        return 1
    fi
}

need_cargo() {
    [ -x "$HOME/.cargo/bin/cargo" ] && export PATH=$HOME/.cargo/bin:$PATH
    command -v cargo >/dev/null || die "cargo is missing: install a Rust toolchain (https://rustup.rs)"
    local compiler=g++ config=pkg-config rocksdb=librocksdb-dev
    if command -v dnf >/dev/null; then
        compiler=gcc-c++ config=pkgconf-pkg-config rocksdb=rocksdb-devel
    elif command -v zypper >/dev/null; then
        compiler=gcc-c++ rocksdb=rocksdb-devel
    elif command -v pacman >/dev/null; then
        compiler=gcc config=pkgconf rocksdb=rocksdb
    fi
    need_programs "c++:$compiler" "pkg-config:$config"
    need_rocksdb "$rocksdb"
    own_builds "$CARGO_TARGET_DIR"
}

# The system's RocksDB where that fits, which patches/librocksdb-sys finds by itself; else one that is built once.
need_rocksdb() {
    [ -z "${ROCKSDB_LIB_DIR:-}" ] || return 0
    pkg-config --exists rocksdb || install_packages "$1" 2>/dev/null || say "this system has no package $1"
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

# need_venv NAME REQUIREMENTS: a Python environment, made again when the requirements change.
need_venv() {
    local venv=$CACHE/$1 requirements=$ROOT/tests/$2
    cmp -s "$requirements" "$venv/installed.txt" && return 0
    local python=python3
    need_programs python3:python3
    "$python" -c 'import venv, ensurepip' 2>/dev/null || need_packages python3 python3-venv
    say "creating $venv"
    # Over one that another Python made, the two would be mixed.
    "$python" -m venv --clear "$venv"
    "$venv/bin/pip" install -q --disable-pip-version-check -r "$requirements"
    cp "$requirements" "$venv/installed.txt"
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
    report=$("$CARGO_TARGET_DIR/quick/warren" bench run --quiet --messages 1 --durable --persistent --queue-prefix warren.first \
        --uris "amqp://guest:guest@127.0.0.1:$1" --consumer-uris "amqp://guest:guest@127.0.0.1:$2" 2>&1) ||
        die "failed to send a message from port $1 to port $2: $report"
    say "sent to port $1, received from port $2"
}

up() {
    need_cargo
    need_programs curl:curl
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

FAILED=()
SUMMARY=()
# The file that collects the causes of failed steps, which `test` repeats at its end: a CI log is often cut in the middle.
CAUSES=/dev/null
# step NAME COMMAND...: runs it, remembers how it ended.
step() {
    local name=$1 began=$SECONDS output
    shift
    printf '\n== %s\n' "$name"
    output=$(mktemp)
    if "$@" 2>&1 | tee "$output"; then
        SUMMARY+=("ok      $((SECONDS - began)) s  $name")
    else
        SUMMARY+=("FAILED  $((SECONDS - began)) s  $name")
        FAILED+=("$name")
        sed -nE '/^(FAILED|ERROR|E   |error|[^ ]+\.py:[0-9]+: in )/p; /panicked at/{N;p}' "$output" |
            cut -c1-200 | tail -n 20 >>"$CAUSES"
    fi
    rm -f "$output"
}

suites() {
    WARREN_BIN=${WARREN_BIN:-$CARGO_TARGET_DIR/debug/warren} "$CACHE/venv/bin/python" -m pytest \
        -c "$ROOT/pytest.ini" -q "$@"
}

# need_node_client NAME: the client in tests/interop/NAME, in a folder of its own.
need_node_client() {
    command -v node >/dev/null || need_packages nodejs npm
    command -v npm >/dev/null || need_packages npm
    local folder=$CACHE/$1 pinned=$ROOT/tests/interop/$1
    mkdir -p "$folder"
    [ -d "$folder/node_modules" ] && cmp -s "$pinned/package-lock.json" "$folder/package-lock.json" && return
    cp "$pinned/package.json" "$pinned/package-lock.json" "$folder/"
    (cd "$folder" && npm ci --silent --no-audit --no-fund)
}

# The AMQP 1.0 clients for tests/interop and tests/tutorials. If one fails to install, only its own tests are skipped.
need_amqp10_clients() {
    (need_packages gcc libc6-dev libqpid-proton11-dev libsasl2-modules) || say "failed to install Qpid Proton for C"
    (need_node_client rhea) || say "failed to install rhea"
    local venv=$CACHE/venv requirements=$ROOT/tests/requirements-amqp10.txt
    cmp -s "$requirements" "$venv/installed-amqp10.txt" && return 0
    say "installing the AMQP 1.0 clients for Python (this compiles Qpid Proton)"
    if (need_packages python3-dev libssl-dev) &&
        "$venv/bin/pip" install -q --disable-pip-version-check -r "$requirements"; then
        cp "$requirements" "$venv/installed-amqp10.txt"
    else
        say "failed to install the AMQP 1.0 clients for Python"
    fi
}

# The stream clients for tests/interop and tests/tutorials. If one fails to install, only its own tests are skipped.
need_stream_clients() {
    (need_node_client stream_js) || say "failed to install rabbitmq-stream-js-client"
    local venv=$CACHE/venv requirements=$ROOT/tests/requirements-streams.txt requirement complete=yes
    cmp -s "$requirements" "$venv/installed-streams.txt" && return 0
    say "installing the stream clients for Python (this compiles rbfly)"
    (need_packages gcc libc6-dev python3-dev) || say "failed to install a C compiler"
    while read -r requirement; do
        [[ $requirement != '#'* ]] || continue
        "$venv/bin/pip" install -q --disable-pip-version-check "$requirement" && continue
        say "failed to install $requirement"
        complete=no
    done <"$requirements"
    [ "$complete" = no ] || cp "$requirements" "$venv/installed-streams.txt"
}

# What looks at the web pages, in a folder of its own.
need_web_tools() {
    command -v node >/dev/null || need_packages nodejs npm
    command -v npm >/dev/null || need_packages npm
    export WARREN_WEB=$CACHE/web
    local pinned=$ROOT/tests/web
    mkdir -p "$WARREN_WEB"
    if [ ! -d "$WARREN_WEB/node_modules" ] || ! cmp -s "$pinned/package-lock.json" "$WARREN_WEB/package-lock.json"; then
        cp "$pinned/package.json" "$pinned/package-lock.json" "$WARREN_WEB/"
        (cd "$WARREN_WEB" && npm ci --silent --no-audit --no-fund)
    fi
}

# Types and habits of the web pages. They are copied: the tools look only at files beside them.
web_lint() {
    rm -rf "$WARREN_WEB/pages"
    cp -r "$ROOT/crates/warren-management/pages" "$WARREN_WEB/pages"
    cp "$ROOT/tests/web/tsconfig.json" "$ROOT/tests/web/eslint.config.js" "$ROOT/tests/web/package.json" "$WARREN_WEB/"
    (cd "$WARREN_WEB" && npm run --silent check)
}

# A browser for tests/web; they skip themselves where there is none.
need_browser() {
    command -v chromium >/dev/null || command -v google-chrome >/dev/null || ! command -v apt-get >/dev/null ||
        need_packages chromium
}

# Debian's RabbitMQ and Erlang for tests/links. They are unpacked, not installed, so no service starts. Where that
# fails, the tests that need RabbitMQ are skipped.
need_rabbitmq() {
    local root=$CACHE/rabbitmq download=$CACHE/rabbitmq.download packages package
    [ -z "${RABBITMQ:-}" ] && [ ! -d "$root" ] || return 0
    command -v apt-get >/dev/null || { say "RabbitMQ is not available: this system has no apt-get"; return 0; }
    say "downloading RabbitMQ"
    # The second attempt follows an update of the package lists, which may be missing or stale.
    for _ in 1 2; do
        rm -rf "$download" && mkdir -p "$download"
        mapfile -t packages < <(apt-cache depends --recurse --important rabbitmq-server |
            grep -E '^(erlang-|rabbitmq-server$)' | grep -v hipe)
        if (cd "$download" && apt-get download -qq -o APT::Sandbox::User=root "${packages[@]}" rabbitmq-server); then
            for package in "$download"/*.deb; do dpkg-deb -x "$package" "$download/root"; done
            # The launcher has Erlang's directory built in.
            sed -i "s|ROOTDIR=/usr/lib/erlang|ROOTDIR=\$ERL_ROOTDIR|" "$download/root/usr/lib/erlang/bin/erl"
            mv "$download/root" "$root"
            break
        fi
        (as_root apt-get update -qq) || break
    done
    rm -rf "$download"
    [ -d "$root" ] || say "RabbitMQ is not available: failed to download Debian's package"
}

# Debian's OpenLDAP server for tests/auth. It is unpacked, not installed, so no service starts. Where that fails, the
# LDAP tests are skipped.
need_slapd() {
    local root=$CACHE/slapd download=$CACHE/slapd.download libraries
    command -v apt-get >/dev/null || { say "slapd is not available: this system has no apt-get"; return 0; }
    # The second attempt follows an update of the package lists, which may be missing or stale.
    for _ in 1 2; do
        [ ! -d "$root" ] || break
        say "downloading slapd"
        rm -rf "$download" && mkdir -p "$download"
        if (cd "$download" && apt-get download -qq -o APT::Sandbox::User=root slapd); then
            dpkg-deb -R "$download"/slapd_*.deb "$download/root" && mv "$download/root" "$root"
        else
            (as_root apt-get update -qq) || break
        fi
    done
    rm -rf "$download"
    [ -d "$root" ] || { say "slapd is not available: failed to download Debian's package"; return 0; }
    mapfile -t libraries < <(grep '^Depends:' "$root/DEBIAN/control" | grep -oE 'lib(ldap|ltdl|sasl|wrap)[^ ,]*')
    (need_packages "${libraries[@]}") || say "failed to install the libraries of slapd"
}

# Debian's promtool, which checks the metrics pages. Before Debian 13, it is in the server's package, so that is
# unpacked instead of installed.
need_promtool() {
    local download=$CACHE/promtool.download package
    if [ -x "$CACHE/promtool" ] || command -v promtool >/dev/null; then return 0; fi
    command -v apt-get >/dev/null || { say "promtool is not available: this system has no apt-get"; return 0; }
    say "downloading promtool"
    # The second attempt follows an update of the package lists, which may be missing or stale.
    for _ in 1 2; do
        rm -rf "$download" && mkdir -p "$download"
        package=$(apt-cache pkgnames promtool | grep -x promtool || echo prometheus)
        if (cd "$download" && apt-get download -qq -o APT::Sandbox::User=root "$package"); then
            dpkg-deb -x "$download"/*.deb "$download/root" && mv "$download/root/usr/bin/promtool" "$CACHE/"
            break
        fi
        (as_root apt-get update -qq) || break
    done
    rm -rf "$download"
}

# Formatting, clippy, and the same for Python, shell and the web pages.
lint() {
    need_packages shellcheck
    need_venv lint requirements-lint.txt
    step "formatting" cargo fmt --all --check
    step "formatting of Python" "$CACHE/lint/bin/ruff" format --check --quiet
    step "ruff" "$CACHE/lint/bin/ruff" check --quiet
    step "mypy" "$CACHE/lint/bin/mypy" --cache-dir "$CACHE/mypy"
    step "mypy of tests/compare" "$CACHE/lint/bin/mypy" --cache-dir "$CACHE/mypy-compare" --config-file tests/compare/mypy.ini
    step "mypy of soak, qualify" "$CACHE/lint/bin/mypy" --cache-dir "$CACHE/mypy-compare" --config-file tests/soak/mypy.ini
    need_web_tools
    step "web_lint" web_lint
    step "shellcheck" shellcheck --external-sources --shell=bash \
        warren.sh .ci/run benches/*.sh patches/*/*.sh deploy/*.sh deploy/*/*.sh tests/*/*.sh
    step "shellcheck of the package" shellcheck deploy/package/{preinst,postinst,prerm,postrm}
    step "cargo-deny" tests/dependencies/check.sh
    step "clippy" nice cargo clippy --locked --workspace --all-targets -- -D warnings
}

# background_suites DIRECTORY SUITE...: runs suites against DIRECTORY/warren, and keeps their output and results there.
background_suites() {
    local directory=$1 suite
    shift
    SUMMARY=()
    export WARREN_BIN=$directory/warren
    for suite in "$@"; do step "$suite" suites "$suite"; done >"$directory/log" 2>&1
    printf '%s\n' "${SUMMARY[@]}" >"$directory/summary"
}

# collect_suites DIRECTORY: prints the output of background_suites, and adds its results to the summary.
collect_suites() {
    local line
    cat "$1/log"
    [ -s "$1/summary" ] || echo "FAILED  the background suites did not finish" >"$1/summary"
    while read -r line; do
        SUMMARY+=("$line")
        [[ $line == ok* ]] || FAILED+=("$line")
    done <"$1/summary"
}

run_tests() {
    need_cargo
    unset WARREN_BIN # what is built here is tested
    # What a next build could reuse costs time to write: worth it only where somebody builds again and again.
    [[ -d $CARGO_TARGET_DIR/debug && ${CI:-} != true ]] || export CARGO_INCREMENTAL=0
    need_packages curl amqp-tools mosquitto-clients openssl strace iproute2 procps libfaketime
    # What Helm is made of, to render the chart.
    need_packages golang-go golang-github-masterminds-sprig-dev golang-k8s-sigs-yaml-dev golang-github-rabbitmq-amqp091-go-dev
    need_venv venv requirements.txt
    need_venv venv-pika-0.13 requirements-pika-0.13.txt
    need_venv venv-pika-0.10 requirements-pika-0.10.txt
    need_node_client amqplib
    need_node_client stompjs
    need_node_client mqttjs
    need_amqp10_clients
    need_stream_clients
    need_browser
    need_web_tools
    need_rabbitmq
    need_slapd
    need_promtool
    tests/upgrade/release.sh "$PREVIOUS_RELEASE" || say "failed to build the previous release"
    tests/upgrade/release.sh 9bc9bb5 || say "failed to build 0.1.0"
    CAUSES=$(mktemp)
    step "the binary" build
    # These suites mostly wait and tolerate a busy machine, so they run while the compiler uses the idle CPU time.
    local directory background suite
    directory=$(mktemp -d)
    cp "$CARGO_TARGET_DIR/debug/warren" "$directory/warren"
    background_suites "$directory" tests/{cluster,upgrade,deploy,chaos,soak,qualify} benches &
    background=$!
    lint
    step "compiling the crates' tests" nice cargo test --locked --workspace --no-run
    # The simulator has its own clock, so a busy machine cannot disturb it.
    step "the simulator's seeds" nice cargo test --locked -p warren-simulation -p warren-features
    wait "$background" || true
    collect_suites "$directory"
    step "the crates' tests" cargo test --locked --workspace --exclude warren-simulation --no-fail-fast
    # One suite leaves a core idle, so two run at a time, each on its own ports. The browser needs both cores.
    rm -f "$directory/summary"
    WARREN_TEST_PORTS=26001-32000 background_suites "$directory" tests/{links,compare,interop,tutorials} &
    background=$!
    for suite in tests/{conformance,auth,amqp10,streams,mqtt,stomp,groups,history,standby,commands}; do
        WARREN_TEST_PORTS=20000-26000 step "$suite" suites "$suite"
    done
    wait "$background" || true
    collect_suites "$directory"
    rm -rf "$directory"
    step tests/web suites tests/web
    printf '\n== summary\n'
    printf '%s\n' "${SUMMARY[@]}"
    [ ! -s "$CAUSES" ] || { printf '\n== causes\n' && cat "$CAUSES"; }
    rm -f "$CAUSES"
    printf '%s passed, %s failed\n' "$((${#SUMMARY[@]} - ${#FAILED[@]}))" "${#FAILED[@]}"
    [ ${#FAILED[@]} -eq 0 ]
}

check() {
    need_cargo
    lint
    [ ${#FAILED[@]} -eq 0 ]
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

# chaos [SCENARIO...] [--seconds N] [--seed N]: breaks clusters on purpose and judges what clients saw.
chaos() {
    need_cargo
    need_packages curl iproute2 nftables e2fsprogs gcc libc6-dev vde-switch vde-wirefilter
    [ -n "$(ls /usr/lib/*/faketime/libfaketimeMT.so.1 2>/dev/null)" ] || need_packages libfaketime
    need_venv venv requirements.txt
    [ -n "${WARREN_BIN:-}" ] || build
    ulimit -n "$(ulimit -Hn)" 2>/dev/null || true
    cd "$ROOT/tests"
    # Namespaces and loop devices need root.
    local run=()
    [ "$(id -u)" = 0 ] || ! command -v sudo >/dev/null || run=(sudo)
    "${run[@]}" env WARREN_BIN="${WARREN_BIN:-$CARGO_TARGET_DIR/debug/warren}" \
        WARREN_OLD_BIN="${WARREN_OLD_BIN:-}" "$CACHE/venv/bin/python" -m chaos "$@"
}

# overload [--full] [-k NAME]: floods, hoards and hostile octets.
overload() {
    need_cargo
    need_packages curl openssl
    need_venv venv requirements.txt
    [ -n "${WARREN_BIN:-}" ] || build
    ulimit -n "$(ulimit -Hn)" 2>/dev/null || true
    suites tests/overload "$@"
}

# compare [PART...] [--seeds FIRST:END] [--record]: the differential tests, against a live RabbitMQ 4.3.
# compare migration [PYTEST-ARGUMENT...]: migrations from it. Without arguments, both run.
compare() {
    need_venv venv requirements.txt
    if [[ " $* " != *" --docs "* && " $* " != *" --help "* ]]; then
        [[ -n ${!RABBITMQ43_*} || " $* " == *" --replay "* ]] || need_packages mmdebstrap debian-archive-keyring
        [ -n "${WARREN_BIN:-}" ] || { need_cargo; build; }
    fi
    if [ "${1:-}" != migration ]; then
        PYTHONPATH=$ROOT/tests "$CACHE/venv/bin/python" -m compare "$@"
        [ $# -eq 0 ] || return 0
    fi
    MIGRATION_LIVE=1 exec "$CACHE/venv/bin/python" -m pytest -c "$ROOT/pytest.ini" "$ROOT/tests/links" \
        -k "rabbit43 or migration_seeds" "${@:2}"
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

# kubernetes [-k NAME]: the Helm chart and the Kustomize base on a real Kubernetes, in namespaces of its own.
kubernetes() {
    need_cargo
    need_packages binutils curl git openssl iproute2 containerd runc containernetworking-plugins iptables conntrack
    need_venv venv requirements.txt
    local tools=$CACHE/kubernetes run=()
    export PATH=$tools/bin:$PATH:/usr/sbin
    if ! command -v kube-apiserver >/dev/null; then
        command -v micromamba >/dev/null || die "install micromamba, or Kubernetes' programs (see tests/README.md)"
        micromamba create -q -y -p "$tools" -c conda-forge \
            'kubernetes-server=1.34' 'kubernetes-client=1.34' kubernetes-helm etcd coredns
    fi
    [ -n "${WARREN_BIN:-}" ] || build
    [ "$(id -u)" = 0 ] || run=(sudo)
    "${run[@]}" env PATH="$PATH" WARREN_BIN="${WARREN_BIN:-$CARGO_TARGET_DIR/debug/warren}" \
        WARREN_OLD_BIN="${WARREN_OLD_BIN:-}" "$CACHE/venv/bin/python" -m pytest \
        -v tests/deploy/test_on_kubernetes.py "$@"
}

# Regenerates the Helm chart's values schema and docs/configuration.md from the settings.
schema() {
    need_cargo
    UPDATE_SCHEMA=1 cargo test --locked -p warren-features -p warren-config --test chart_schema
}

fuzz() {
    need_cargo
    cargo build --locked -p warren-fuzz -p warren-features --bin warren-fuzz --test unified
    exec "$CARGO_TARGET_DIR/debug/warren-fuzz" "$@"
}

# simulate [--seconds N] [--seed N] [--jobs N]: whole clusters in one thread, from seeds;
# `simulate run --seed N --trace` is one again.
simulate() {
    need_cargo
    cargo build --locked --profile simulation -p warren-simulation
    exec "$CARGO_TARGET_DIR/simulation/warren-simulation" "$@"
}

# Installs as much of the arm64 cross toolchain as it can. build.sh reports what is still missing.
need_arm64_toolchain() {
    [ -n "$(missing_cross_tool arm64)" ] || return 0
    if command -v apt-get >/dev/null; then (need_packages g++-aarch64-linux-gnu qemu-user) || true; fi
    if ! has_rust_std arm64 && command -v rustup >/dev/null; then rustup target add "$(rust_target arm64)" || true; fi
}

# Installs llvm-profdata if it can. compile.sh reports if it is still missing.
need_profdata() {
    [ "${WARREN_PGO:-1}" != 0 ] && ! command -v "llvm-profdata-$(llvm_version)" >/dev/null || return 0
    rustup component add llvm-tools 2>/dev/null || (need_packages "llvm-$(llvm_version)") || true
}

# package [ARCHITECTURE...]
package() {
    check_architectures "$@" || exit 2
    need_cargo
    if [[ $(native_architecture) != arm64 && ($# = 0 || " $* " == *" arm64 "*) ]]; then need_arm64_toolchain; fi
    need_programs python3:python3
    command -v rpmbuild >/dev/null || install_packages "$(command -v apt-get >/dev/null && echo rpm || echo rpm-build)" || true
    need_profdata
    own_builds "$CACHE/package"
    "$ROOT/deploy/package/build.sh" "$@"
    if [[ $# = 0 || " $* " == *" $(native_architecture) "* ]]; then
        "$ROOT/tests/package/run.sh" "$CACHE/package/stage/$(native_architecture)/warren"
    fi
}

# arm64 [PYTEST_OPTION...]: runs the tutorials and the stored-data check against the arm64 release under qemu-user.
arm64() {
    local version archive directory status=0
    version=$(awk -F'"' '/^version/ { print $2; exit }' Cargo.toml)
    archive=dist/warren-$version-aarch64-linux.tar.gz
    [ -f "$archive" ] || die "$archive is missing: run ./warren.sh package"
    need_packages qemu-user libc6-arm64-cross libgcc-s1-arm64-cross
    need_venv venv requirements.txt
    need_venv venv-pika-0.13 requirements-pika-0.13.txt
    need_venv venv-pika-0.10 requirements-pika-0.10.txt
    need_amqp10_clients
    need_stream_clients
    need_node_client amqplib
    need_packages golang-go golang-github-rabbitmq-amqp091-go-dev
    directory=$(mktemp -d)
    tar -xzf "$archive" -C "$directory" --strip-components 1
    # Unlike a binfmt handler, a wrapper needs no root and changes nothing on the host.
    cat >"$directory/warren" <<'TEXT'
#!/bin/sh
exec qemu-aarch64 -L /usr/aarch64-linux-gnu "${0%/*}/bin/warren" "$@"
TEXT
    chmod +x "$directory/warren"
    # The tutorials come last, because their shared cluster runs until the end, and is expensive to emulate.
    WARREN_BIN=$directory/warren suites tests/upgrade/test_stored.py tests/tutorials "$@" || status=$?
    rm -rf "$directory"
    return "$status"
}

soak() {
    need_programs openssl:openssl
    need_venv venv requirements.txt
    [ -n "${WARREN_BIN:-}" ] || { need_cargo; build; }
    PYTHONPATH=$ROOT/tests exec "$CACHE/venv/bin/python" -m soak "$@"
}

qualify() {
    need_cargo
    need_venv venv requirements.txt
    export PREVIOUS_RELEASE
    cd tests && exec "$CACHE/venv/bin/python" -m qualify "$@"
}

usage() {
    cat <<'TEXT'
./warren.sh up          install what is missing, build, start three local nodes, and send the first messages
./warren.sh status      show the state of the three nodes
./warren.sh down        stop the nodes
./warren.sh clean       stop the nodes and delete their data
./warren.sh test        run the linters, the Rust tests and the Python suites, as CI does
./warren.sh check       run only the linters and type checkers
./warren.sh build       build the debug binary and print its path
./warren.sh unit        run the Rust tests of one crate: ./warren.sh unit warren-queue --lib
./warren.sh suite       run Python tests against the debug binary: ./warren.sh suite tests/mqtt -k will
./warren.sh schema      regenerate the files that are derived from the settings
./warren.sh package     build and test archives, packages and images: ./warren.sh package [amd64] [arm64]
./warren.sh bench       run the load generator: ./warren.sh bench run --help

These longer suites are not part of `test`:
./warren.sh simulate    simulate whole clusters deterministically: ./warren.sh simulate --seconds 300
./warren.sh fuzz        fuzz all decoders: ./warren.sh fuzz --seconds 60
./warren.sh chaos       inject faults into real clusters, as root: ./warren.sh chaos --list
./warren.sh overload    flood clusters with abusive clients: ./warren.sh overload --full -k NAME
./warren.sh compare     compare Warren with a live RabbitMQ 4.3: ./warren.sh compare amqp --seeds 0:100
./warren.sh kubernetes  test the Helm chart and the Kustomize base on a real Kubernetes, as root
./warren.sh arm64       test the arm64 release in dist/ under qemu-user
./warren.sh soak        run every feature under faults, and check for leaks: ./warren.sh soak --duration 3d
./warren.sh qualify     build the packages and run the long suites for a release: ./warren.sh qualify --list
TEXT
}

case ${1:-help} in
    up) up ;;
    down) down ;;
    status) status ;;
    test) run_tests ;;
    check) check ;;
    build) need_cargo; build; say "$CARGO_TARGET_DIR/debug/warren" ;;
    unit) shift; unit "$@" ;;
    suite) shift; need_cargo; need_venv venv requirements.txt; build; suites "$@" ;;
    clean) clean ;;
    package) shift; package "$@" ;;
    arm64) shift; arm64 "$@" ;;
    bench) shift; bench "$@" ;;
    chaos) shift; chaos "$@" ;;
    overload) shift; overload "$@" ;;
    kubernetes) shift; kubernetes "$@" ;;
    compare) shift; compare "$@" ;;
    schema) schema ;;
    fuzz) shift; fuzz "$@" ;;
    simulate) shift; simulate "$@" ;;
    soak) shift; soak "$@" ;;
    qualify) shift; qualify "$@" ;;
    help | -h | --help) usage ;;
    *) usage >&2; exit 2 ;;
esac
