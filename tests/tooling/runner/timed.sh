#!/usr/bin/env bash
# timed.sh BINARY ARGUMENT...: runs one Rust test for nextest, and appends its wall and CPU time to $WARREN_COSTS.
[ -n "${NEXTEST_TEST_NAME:-}" ] || exec "$@"
TIMEFORMAT="%2R %2U %2S ${NEXTEST_BINARY_ID:-} $NEXTEST_TEST_NAME"
{ time "$@" 2>&3; } 3>&2 2>>"$WARREN_COSTS"
