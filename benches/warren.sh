# shellcheck shell=bash
# shellcheck disable=SC2154 # work, warren and fail are compare.sh's
# Warren for a comparison: private nodes with ports and directories of their own. Sourced by compare.sh; needs $warren (the
# binary), $bench (the load generator), $work (a directory) and fail().

WARREN_FIRST_PORT=${WARREN_FIRST_PORT:-35500}
warren_pids=()

# warren_start COUNT: a cluster of COUNT nodes; its processes are in warren_pids afterwards.
warren_start() {
    warren_launch "$1"
    warren_await "$1"
}

# warren_launch COUNT: starts the nodes, with what their directories hold, and does not wait.
warren_launch() {
    local count=$1 node dir seeds=
    for node in $(seq "$count"); do
        seeds+=,127.0.0.1:$((WARREN_FIRST_PORT + 100 + node))
    done
    warren_pids=()
    [ -s "$work/secret" ] || (umask 077 && head -c 24 /dev/urandom | base64 >"$work/secret")
    for node in $(seq "$count"); do
        dir=$work/warren/$node
        mkdir -p "$dir"
        nice -n "$BROKER_NICE" "$warren" server --data-dir "$dir/data" --node-name "n$node" \
            --amqp-listen "127.0.0.1:$((WARREN_FIRST_PORT + node))" \
            --cluster-listen "127.0.0.1:$((WARREN_FIRST_PORT + 100 + node))" \
            --cluster-advertise "127.0.0.1:$((WARREN_FIRST_PORT + 100 + node))" \
            --http-listen "127.0.0.1:$((WARREN_FIRST_PORT + 200 + node))" --metrics-listen none \
            --cluster-secret-file "$work/secret" --seeds "${seeds#,}" --expect "$count" >"$dir/out.log" 2>&1 </dev/null &
        warren_pids+=($!)
    done
}

warren_await() {
    local node
    for node in $(seq "$1"); do
        warren_wait "$node" || fail "Warren's node $node is not ready: $(tail -n 3 "$work/warren/$node/out.log")"
    done
}

warren_wait() {
    for _ in $(seq 150); do
        kill -0 "${warren_pids[$(($1 - 1))]}" 2>/dev/null || return 1
        "$warren" check ready --node "http://127.0.0.1:$((WARREN_FIRST_PORT + 200 + $1))" >/dev/null 2>&1 && return 0
        sleep 0.2
    done
    return 1
}

# The nodes' addresses, the first one first.
warren_uris() {
    local node uris=
    for node in $(seq "${#warren_pids[@]}"); do
        uris+=,amqp://guest:guest@127.0.0.1:$((WARREN_FIRST_PORT + node))
    done
    echo "${uris#,}"
}

# Prints the number of the node that will lead the next queue. A new queue goes to the shard with the fewest queues, so
# it takes the place of the probe.
warren_next_leader() {
    local declare=("$bench" bench declare --quiet --queue-type quorum --count 1 --uris "$(warren_uris)")
    # A shard that has moved recently waits longer before it moves again. This idle queue gives each run another shard.
    "${declare[@]}" --queue-prefix "spacer-$(date +%s%N)" --keep >/dev/null || return
    "${declare[@]}" --queue-prefix probe --keep >/dev/null || return
    python3 - "$((WARREN_FIRST_PORT + 201))" <<'PYTHON' || return
import base64, json, sys, urllib.request
headers = {"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
request = urllib.request.Request(f"http://127.0.0.1:{sys.argv[1]}/api/queues/%2F/probe-0", headers=headers)
with urllib.request.urlopen(request, timeout=30) as response:
    print(int(json.load(response)["leader"].removeprefix("n")))
PYTHON
    # Without --keep, this deletes the probe.
    "${declare[@]}" --queue-prefix probe --force >/dev/null
}

warren_stop() {
    local pid
    for pid in "${warren_pids[@]}"; do kill "$pid" 2>/dev/null; done
    for pid in "${warren_pids[@]}"; do
        for _ in $(seq 100); do kill -0 "$pid" 2>/dev/null || break; sleep 0.2; done
        kill -9 "$pid" 2>/dev/null
        wait "$pid" 2>/dev/null
    done
    warren_pids=()
    rm -rf "$work/warren"
    return 0
}
