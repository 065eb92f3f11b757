#!/usr/bin/env bash
# run.sh check | test [--all]: the steps of warren.sh's commands of these names. warren.sh provides the environment.
set -uo pipefail
CACHE=${WARREN_CACHE:?}
# shellcheck source=tests/tooling/runner/steps.sh
. tests/tooling/runner/steps.sh

# These tests have no real clock or socket, so a busy machine cannot disturb them.
CLOCKLESS='package(/^warren-(simulation|fuzz|architecture|types|proto|message|amqp|amqp10|stomp|mqtt|stream|catalogue|queue|standby)$/)'
# These search for seeds that expose a planted bug. They test the simulator's checks and not the broker, so --all runs them.
PLANTED='package(warren-simulation) & test(/^finds::/)'
COSTS=$CACHE/costs

# The pages are copied, because the tools read only files beside them.
lint_pages() {
    rm -rf "$CACHE/web/pages"
    cp -r crates/warren-management/pages tests/features/web/{tsconfig.json,eslint.config.js,package.json} "$CACHE/web/" &&
        (cd "$CACHE/web" && npm run --silent check)
}

lint_python() {
    local tools=$CACHE/lint/bin status=0 configuration
    "$tools/ruff" format --check --quiet || status=1
    "$tools/ruff" check --quiet || status=1
    for configuration in mypy.ini tests/protocols/compare/mypy.ini tests/faults/soak/mypy.ini; do
        "$tools/mypy" --cache-dir "$CACHE/mypy/${configuration//\//-}" --config-file "$configuration" || status=1
    done
    return "$status"
}

lint_shell() {
    shellcheck --external-sources --shell=bash \
        warren.sh .ci/run patches/*/*.sh deploy/*.sh deploy/*/*.sh tests/*/*/*.sh \
        tests/operations/guides/stand_ins/{apt,journalctl,scp} &&
        shellcheck deploy/package/{preinst,postinst,prerm,postrm}
}

lint() {
    step rustfmt cargo fmt --all --check
    step "ruff and mypy" lint_python
    step_with npm "tsc and eslint" lint_pages
    step_with shellcheck shellcheck lint_shell
    step_with actionlint actionlint actionlint .github/workflows/*.yml
    step_with cargo-deny cargo-deny tests/tooling/dependencies/check.sh
    step clippy cargo clippy --locked --workspace --all-targets -- -D warnings
}

# rust_tests FILTER [OPTION...]
rust_tests() {
    WARREN_COSTS=$STEPS/rust-costs cargo nextest run --locked --workspace --cargo-quiet \
        --config "target.'cfg(all())'.runner='$PWD/tests/tooling/runner/timed.sh'" -E "$@"
}

# nextest does not run examples in doc comments. rustdoc is slow, so it reads only the crates that have a code block.
doc_tests() {
    local crates
    mapfile -t crates < <(grep -rlE '^ *//[/!] ```' crates --include='*.rs' | cut -d/ -f2 | sort -u)
    cargo test --locked --doc -p warren-features "${crates[@]/#/--package=}"
}

print_rust_costs() {
    [ -s "$STEPS/rust-costs" ] || return 0
    awk 'BEGIN { print "wall_s\tcpu_s\ttest" } { print $1 "\t" $2 + $3 "\t" $4 " " $5 }' "$STEPS/rust-costs" >"$COSTS/rust.tsv"
    printf '\n== Rust tests with the most CPU time\n'
    sort -k2,2rn "$COSTS/rust.tsv" | awk -F'\t' 'NR <= 15 { printf "%7.1f s wall %7.1f s CPU  %s\n", $1, $2, $3 }'
    echo "the times of all tests are in $COSTS"
}

# run_in_background [--all]
# Work without timers runs at the lowest priority, so it takes only the CPU time that the other tests leave.
run_in_background() {
    renice -n 19 -p "$BASHPID" >/dev/null
    step "compiling the Rust tests" cargo test --locked --workspace --no-run --quiet
    local filter=$CLOCKLESS
    [ $# -gt 0 ] || filter="$CLOCKLESS - ($PLANTED)"
    step "Rust tests without a clock, and simulation" rust_tests "$filter"
    step "examples in doc comments" doc_tests
    lint
    touch "$STEPS/background-done"
}

# run_tests [--all]
run_tests() {
    mkdir -p "$COSTS"
    # If this fails, the tests that need the release are skipped.
    [ $# = 0 ] || tests/operations/upgrade/release.sh "$PREVIOUS_RELEASE" || echo "failed to build the previous release"
    step "compiling the broker" ./warren.sh build || return
    # Cargo replaces the binary while it compiles the tests.
    cp "$CARGO_TARGET_DIR/debug/warren" "$STEPS/warren"
    # A background job ignores Ctrl+C, so it gets its own process group, which this shell ends.
    set -m
    run_in_background "$@" &
    BACKGROUND=$!
    set +m
    trap 'kill -- "-$BACKGROUND" 2>/dev/null; exit 130' INT TERM HUP
    WARREN_BIN=$STEPS/warren step "Python tests" "$CACHE/venv/bin/python" -m pytest -q --costs="$COSTS/python.tsv" "$@"
    step "Rust tests with a clock" rust_tests "not $CLOCKLESS" --test-threads $((2 * $(nproc)))
    wait
    [ -e "$STEPS/background-done" ] || echo "FAILED  the background steps did not finish" >>"$STEPS/summary"
    print_rust_costs
}

case $1 in
    check) lint ;;
    test) run_tests "${@:2}" ;;
esac
summarize
