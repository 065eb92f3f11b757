# Sourced by run.sh. Steps may run concurrently: each has its own log, which is printed when the step ends.

STEPS=$(mktemp -d)
trap 'rm -rf "$STEPS"' EXIT
touch "$STEPS/summary" "$STEPS/causes"

# step NAME COMMAND...: runs the command, and records its result and times. Returns its status.
step() {
    local name=$1 log times result=ok status=0 TIMEFORMAT='%0R %0U %0S' wall_s user_s system_s
    shift
    log=$(mktemp -p "$STEPS")
    echo "started: $name (output in $log)"
    # The subshell keeps other steps' processes out of the times.
    times=$({ time "$@" >"$log" 2>&1 </dev/null; } 2>&1) || status=$?
    read -r wall_s user_s system_s <<<"${times##*$'\n'}"
    if [ "$status" != 0 ]; then
        result=FAILED
        sed -nE '/^(FAILED|ERROR|E   |error| +(FAIL|TIMEOUT|SIG[A-Z]+) )/p; /panicked at/{N;p}' "$log" |
            cut -c1-200 | tail -n 20 >>"$STEPS/causes"
    fi
    flock "$STEPS/summary" sed "1i\\\\n== $name" "$log"
    printf '%-7s %5s s wall %5s s CPU  %s\n' "$result" "$wall_s" $((user_s + system_s)) "$name" >>"$STEPS/summary"
    return "$status"
}

# step_with PROGRAM NAME COMMAND...: a step that is skipped if the program is missing, except in CI.
step_with() {
    if command -v "$1" >/dev/null || [ "${CI:-}" = true ]; then
        step "${@:2}"
    else
        echo "skipped $2: $1 is missing" >>"$STEPS/summary"
    fi
}

# Prints the results, and fails if a step did. The causes are repeated here, because a CI log is often cut in the middle.
summarize() {
    local passed failed
    printf '\n== summary\n'
    cat "$STEPS/summary"
    [ ! -s "$STEPS/causes" ] || { printf '\n== causes\n' && cat "$STEPS/causes"; }
    passed=$(grep -c '^ok' "$STEPS/summary") failed=$(grep -c '^FAILED' "$STEPS/summary")
    printf 'took %d min %d s\n%s passed, %s failed\n' $((SECONDS / 60)) $((SECONDS % 60)) "$passed" "$failed"
    [ "$failed" = 0 ]
}
