# Sourced by warren.sh. `./warren.sh qualify SUITE -- ARGUMENT...` calls the function of that name.

SUITES=(fuzz simulation chaos overload shapes compare speed kubernetes soak arm64)

fuzz() {
    need_cargo
    cargo build --locked -p warren-fuzz -p warren-features --bin warren-fuzz --test unified
    exec "$CARGO_TARGET_DIR/debug/warren-fuzz" "$@"
}

# simulation [--seconds N] [--seed N] [--jobs N]: whole clusters in one thread, from seeds;
# `run --seed N --trace` is one again.
simulation() {
    need_cargo
    cargo build --locked --profile simulation -p warren-simulation
    exec "$CARGO_TARGET_DIR/simulation/warren-simulation" "$@"
}

# chaos [SCENARIO...] [--seconds N] [--seed N]: breaks clusters on purpose and judges what clients saw.
chaos() {
    need_cargo
    need python chaos
    [ -n "${WARREN_BIN:-}" ] || build
    ulimit -n "$(ulimit -Hn)" 2>/dev/null || true
    cd "$ROOT/tests" || exit
    # Namespaces and loop devices need root.
    local run=()
    [ "$(id -u)" = 0 ] || ! command -v sudo >/dev/null || run=(sudo)
    "${run[@]}" env WARREN_BIN="${WARREN_BIN:-$CARGO_TARGET_DIR/debug/warren}" \
        WARREN_OLD_BIN="${WARREN_OLD_BIN:-}" "$CACHE/venv/bin/python" -m faults.chaos "$@"
}

# overload [--full] [-k NAME]: floods, hoards and hostile octets.
overload() {
    need_cargo
    need python
    [ -n "${WARREN_BIN:-}" ] || build
    ulimit -n "$(ulimit -Hn)" 2>/dev/null || true
    suites tests/faults/overload "$@"
}

shapes() {
    need python
    [ -n "${WARREN_BIN:-}" ] || { need_cargo; build; }
    PYTHONPATH=$ROOT/tests exec "$CACHE/venv/bin/python" -m faults.shapes "$@"
}

# compare [PART...] [--seeds FIRST:END] [--record]: the differential tests, against a live RabbitMQ 4.3.
# compare migration [PYTEST-ARGUMENT...]: migrations from it. Without arguments, both run.
compare() {
    need python
    if [[ " $* " != *" --docs "* && " $* " != *" --help "* ]]; then
        [[ -n ${!RABBITMQ43_*} || " $* " == *" --replay "* ]] || need compare
        [ -n "${WARREN_BIN:-}" ] || { need_cargo; build; }
    fi
    if [ "${1:-}" != migration ]; then
        PYTHONPATH=$ROOT/tests "$CACHE/venv/bin/python" -m protocols.compare "$@"
        [ $# -eq 0 ] || return 0
    fi
    MIGRATION_LIVE=1 exec "$CACHE/venv/bin/python" -m pytest -n0 "$ROOT/tests/features/links" \
        -k "rabbit43 or migration_seeds" "${@:2}"
}

# speed CASE... [OPTION...]: lists the benchmarks in which the packaged binary is worse than the previous release's.
speed() {
    local binary=${WARREN_BIN:-$CACHE/package/stage/$(native_architecture)/warren}
    [ -x "$binary" ] || die "$binary is missing: run ./warren.sh package"
    need_cargo
    need python package speed
    need_profdata
    tests/operations/upgrade/release.sh "$PREVIOUS_RELEASE" --packaged
    exec "$CACHE/venv/bin/python" -m benches "$@" --compare --warren "$CACHE/releases/$PREVIOUS_RELEASE-packaged/warren" "$binary"
}

# kubernetes [-k NAME]: the Helm chart and the Kustomize base on a real Kubernetes, in namespaces of its own.
kubernetes() {
    need_cargo
    need python kubernetes
    local run=()
    export PATH=$CACHE/conda/kube-apiserver/bin:$PATH:/usr/sbin
    [ -n "${WARREN_BIN:-}" ] || build
    [ "$(id -u)" = 0 ] || run=(sudo)
    "${run[@]}" env PATH="$PATH" WARREN_BIN="${WARREN_BIN:-$CARGO_TARGET_DIR/debug/warren}" \
        WARREN_OLD_BIN="${WARREN_OLD_BIN:-}" "$CACHE/venv/bin/python" -m pytest \
        -v tests/operations/deploy/test_on_kubernetes.py "$@"
}

soak() {
    need python
    [ -n "${WARREN_BIN:-}" ] || { need_cargo; build; }
    PYTHONPATH=$ROOT/tests exec "$CACHE/venv/bin/python" -m faults.soak "$@"
}

# arm64 [PYTEST_OPTION...]: runs the tutorials and the stored-data check against the arm64 release under qemu-user.
arm64() {
    local version archive directory status=0
    version=$(awk -F'"' '/^version/ { print $2; exit }' Cargo.toml)
    archive=dist/warren-$version-aarch64-linux.tar.gz
    [ -f "$archive" ] || die "$archive is missing: run ./warren.sh package"
    need python arm64
    want clients
    directory=$(mktemp -d)
    tar -xzf "$archive" -C "$directory" --strip-components 1
    # Unlike a binfmt handler, a wrapper needs no root and changes nothing on the host.
    cat >"$directory/warren" <<'TEXT'
#!/bin/sh
exec qemu-aarch64 -L /usr/aarch64-linux-gnu "${0%/*}/bin/warren" "$@"
TEXT
    chmod +x "$directory/warren"
    # The tutorials come last, because their shared cluster runs until the end, and is expensive to emulate.
    WARREN_BIN=$directory/warren suites -n0 tests/operations/upgrade/test_stored.py tests/protocols/tutorials "$@" || status=$?
    rm -rf "$directory"
    return "$status"
}

# run_suite SUITE [ARGUMENT...]
run_suite() {
    [[ " ${SUITES[*]} " == *" $1 "* ]] || die "only these parts take arguments: ${SUITES[*]}"
    "$@"
}
