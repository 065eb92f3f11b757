#!/usr/bin/env bash
# Checks everything in deploy/ as far as this machine can: what cannot be had is skipped aloud, with the reason.
#
#   deploy/check.sh              the files, with the program that was built last
#   deploy/check.sh --release    also what ./warren.sh package has written to dist/: the image, and the Debian package in
#                                clean roots of Debian 12, 13 and testing (root, debootstrap)
#   deploy/check.sh --source     also ./warren.sh up from a fresh clone in a clean root of Debian 13 (half an hour)
set -euo pipefail
cd "$(dirname "$0")/.."
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
PYTHON=$CACHE/venv/bin/python
SUITES=(bookworm trixie forky)

failed=0 skipped=0
ok() { printf 'ok      %s\n' "$1"; }
bad() { printf 'FAILED  %s\n' "$1"; failed=$((failed + 1)); }
skip() { printf 'SKIPPED %s: %s\n' "$1" "$2"; skipped=$((skipped + 1)); }
has() { command -v "$1" >/dev/null 2>&1; }
asked() { [[ " $arguments " == *" $1 "* ]]; }
arguments=$*

# What is mounted for a check is seen by nobody else, and gone with it.
if { asked --release || asked --source; } && [[ $(id -u) == 0 && -z ${WARREN_CHECK_APART:-} ]]; then
    WARREN_CHECK_APART=1 exec unshare --mount --propagation private deploy/check.sh "$@"
fi

scratch=$(mktemp -d)
ended=()
# shellcheck disable=SC2317 # the trap calls it
finish() {
    local mounted
    for pid in "${ended[@]}"; do kill "$pid" 2>/dev/null || true; done
    awk -v folder="$scratch/" 'index($2, folder) == 1 { print $2 }' /proc/mounts | sort -r |
        while read -r mounted; do umount -l "$mounted"; done
    rm -rf --one-file-system "$scratch"
}
trap finish EXIT

# --- The files ------------------------------------------------------------------------------------------------------------
program=${WARREN_BIN:-}
for candidate in "${CARGO_TARGET_DIR:-$CACHE/target}"/{release,debug}/warren; do
    if [[ -z $program && -x $candidate ]]; then program=$candidate; fi
done

if [[ -x $PYTHON ]]; then
    if "$PYTHON" -m pytest -q -rs tests/operations/deploy >"$scratch/log" 2>&1; then
        ok "manifests, chart and Compose file: $(tail -n 1 "$scratch/log")"
        grep '^SKIPPED' "$scratch/log" || true
    else
        bad "manifests, chart and Compose file: $(tail -n 40 "$scratch/log")"
    fi
else
    skip 'manifests' "there is no $PYTHON: ./warren.sh up makes it"
fi

if [[ -n $program ]]; then
    head -c 32 /dev/urandom | base64 >"$scratch/secret"
    for file in deploy/kustomize/{base,dev}/warren.toml deploy/package/warren.toml; do
        if WARREN_CLUSTER_SECRET_FILE=$scratch/secret "$program" server --config "$file" --check-config >/dev/null 2>"$scratch/error"; then
            ok "$file is a configuration"
        else
            bad "$file: $(cat "$scratch/error")"
        fi
    done
    "$program" server --help >"$scratch/help"
    grep -rhoE 'WARREN_[A-Z_]+[A-Z]' deploy --include='*.yaml' --include=Dockerfile --include='*.service' --include='*.toml' |
        grep -v '^WARREN_IMAGE$' | sort -u >"$scratch/used"
    unknown=$(while read -r name; do grep -q "variable: ${name%_FILE}\]" "$scratch/help" || echo "$name"; done <"$scratch/used")
    if [[ -z $unknown ]]; then ok 'every WARREN_ variable is a setting'; else bad "no settings: $unknown"; fi
else
    skip 'settings' 'no warren program was built (set WARREN_BIN)'
fi

if has systemd-analyze; then
    # The program may not be installed here: another that is stands for it.
    for unit in deploy/systemd/*.{service,timer}; do
        sed -E 's#^(ExecStart=)/usr/bin/warren.*#\1/bin/true#' "$unit" >"$scratch/${unit##*/}"
    done
    if systemd-analyze verify --man=no "$scratch"/*.{service,timer} 2>"$scratch/error" && [[ ! -s $scratch/error ]]; then
        ok 'the systemd units verify'
    else
        bad "the systemd units: $(cat "$scratch/error")"
    fi
else
    skip 'systemd' 'systemd-analyze is not installed'
fi

# --- The release ----------------------------------------------------------------------------------------------------------
# Loopback ports that nobody else uses, for nodes in a root directory.
NODE=(--amqp-listen 127.0.0.1:35672 --cluster-listen 127.0.0.1:35673 --http-listen 127.0.0.1:35674 --metrics-listen none)

# await LOG: until the node whose log this is serves clients.
await() {
    for _ in $(seq 120); do
        if grep -q 'Server startup complete' "$1"; then return 0; fi
        sleep 0.5
    done
    return 1
}

# end PID: the node stops, however it does.
end() {
    kill "$1" 2>/dev/null || true
    wait "$1" || true
}

# message USER PASSWORD: sends one through the node and receives it.
message() {
    "$PYTHON" - "$1" "$2" <<'PYTHON'
import sys
import pika

credentials = pika.PlainCredentials(*sys.argv[1:])
connection = pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", 35672, credentials=credentials))
channel = connection.channel()
channel.queue_declare("check", durable=True)
channel.confirm_delivery()
channel.basic_publish("", "check", b"hello", pika.BasicProperties(delivery_mode=2))
assert channel.basic_get("check", auto_ack=True)[2] == b"hello"
connection.close()
PYTHON
}

check_image() {
    local image root=$scratch/image pid
    image=$(find dist -name 'warren-*-image.tar.gz' | head -n 1)
    [[ -n $image ]] || { skip 'image' 'dist/ has none: ./warren.sh package'; return; }
    mkdir -p "$scratch/loaded" "$root"
    tar -xzf "$image" -C "$scratch/loaded"
    tar -xf "$scratch"/loaded/*.tar -C "$root"
    local size
    size=$(du -sm "$root" | cut -f 1)
    if [[ $size -lt 80 ]]; then ok "the image has $size MB"; else bad "the image has $size MB"; fi
    # As a container: nothing to write but its volume, no rights, any user, the variables and files of RabbitMQ's.
    mount --bind "$root" "$root"
    mkdir "$scratch/volume"
    chmod 1777 "$scratch/volume"
    mount --bind "$scratch/volume" "$scratch/volume"
    mount --bind "$scratch/volume" "$root/var/lib/rabbitmq"
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    printf 'heartbeat = 30\nnet_ticktime = 60\n' >"$root/etc/rabbitmq/rabbitmq.conf"
    mount -o remount,ro,bind "$root"
    env -i PATH=/usr/bin RABBITMQ_CONF_ENV_FILE=/etc/rabbitmq/rabbitmq-env.conf \
        RABBITMQ_DEFAULT_USER=ann RABBITMQ_DEFAULT_PASS=secret \
        "$(command -v setpriv)" --no-new-privs "$(command -v chroot)" --userspec=12345:54321 "$root" /usr/bin/warren server "${NODE[@]}" >"$scratch/log" 2>&1 &
    pid=$!
    ended+=("$pid")
    if await "$scratch/log" && message ann secret; then
        ok "its program serves as another user, on a read-only root, by RabbitMQ's variables"
    else
        bad "its program does not serve: $(tail -n 5 "$scratch/log")"
    fi
    grep -q 'no effect on Warren: net_ticktime' "$scratch/log" || bad 'no word of keys that are not read'
    [[ -d $scratch/volume/warren/store ]] || bad "the data is not in the volume at /var/lib/rabbitmq"
    local command
    for command in 'rabbitmq-diagnostics -q ping' 'rabbitmq-diagnostics -q check_running' 'rabbitmqctl status' \
        'rabbitmq-diagnostics check_port_connectivity' 'rabbitmq-plugins list'; do
        if chroot --userspec=12345:54321 "$root" /bin/sh -c "$command" >"$scratch/said" 2>&1; then
            ok "$command"
        else
            bad "$command: $(cat "$scratch/said")"
        fi
    done
    kill "$pid" 2>/dev/null || true
    if wait "$pid"; then ok 'and stops with status 0'; else bad 'but does not stop with status 0'; fi
    umount -l "$root"
}

# clean_root SUITE: a fresh Debian in $scratch/SUITE, which changes nothing of the one that is kept.
clean_root() {
    local suite=$1 kept=$CACHE/roots/$1 archive
    if [[ ! -x $kept/usr/bin/apt-get ]]; then
        # Where this machine has its packages from.
        # shellcheck disable=SC2016 # apt fills it in
        archive=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Component: main' | grep -v security | head -n 1)
        [[ -e /usr/share/debootstrap/scripts/$suite ]] || ln -s sid "/usr/share/debootstrap/scripts/$suite"
        debootstrap --variant=minbase --include=ca-certificates "$suite" "$kept" "${DEBIAN_MIRROR:-$archive}" >"$scratch/log" 2>&1 || return 1
    fi
    mkdir -p "$scratch/$suite"{,.new,.work}
    mount -t overlay overlay -o "lowerdir=$kept,upperdir=$scratch/$suite.new,workdir=$scratch/$suite.work" "$scratch/$suite"
    mount -t proc proc "$scratch/$suite/proc"
    mount --rbind /dev "$scratch/$suite/dev"
    cp /etc/resolv.conf /etc/hosts "$scratch/$suite/etc/"
    # Registries may be reached through a cache with an authority of its own.
    cp -L /etc/ssl/certs/ca-certificates.crt "$scratch/$suite/etc/ssl/certs/" 2>/dev/null || true
    cp /etc/pip.conf "$scratch/$suite/etc/" 2>/dev/null || true
    printf '#!/bin/sh\nexit 101\n' >"$scratch/$suite/usr/sbin/policy-rc.d"
    chmod +x "$scratch/$suite/usr/sbin/policy-rc.d"
}

# The Debian package as an administrator has it: installed, used, upgraded under load, removed, purged.
check_package() {
    local suite=$1 package root=$scratch/$1 pid began=$SECONDS
    package=$(find dist -name "warren_*_$(dpkg --print-architecture).deb" | head -n 1)
    [[ -n $package ]] || { skip "package on $suite" 'dist/ has none: ./warren.sh package'; return; }
    clean_root "$suite" || { bad "debootstrap $suite: $(tail -n 1 "$scratch/log")"; return; }
    cp "$package" "$root/warren.deb"
    within() { chroot "$root" env DEBIAN_FRONTEND=noninteractive HOME=/ "$@"; }
    start() {
        # As systemd would: the user, the directory and the file that the package has made.
        chroot --userspec=warren:warren "$root" /usr/bin/warren server --data-dir /var/lib/warren "${NODE[@]}" \
            >"$scratch/log" 2>&1 &
        pid=$!
        ended+=("$pid")
        await "$scratch/log"
    }
    if ! within sh -c 'apt-get -qq update; apt-get -qq install -y ./warren.deb' >"$scratch/said" 2>&1; then
        bad "$suite does not install the package: $(tail -n 5 "$scratch/said")"
        return
    fi
    if start && message guest guest; then
        ok "$suite: from the package to a first message in $((SECONDS - began)) s"
    else
        bad "$suite: the node does not serve: $(tail -n 5 "$scratch/log")"
    fi
    echo '# mine' >>"$root/etc/warren/warren.toml"
    if within dpkg -i /warren.deb >"$scratch/said" 2>&1 && kill -0 "$pid" && message guest guest; then
        ok "$suite: an upgrade leaves the running node alone"
    else
        bad "$suite: an upgrade disturbs the node: $(tail -n 5 "$scratch/said")"
    fi
    end "$pid"
    grep -q '# mine' "$root/etc/warren/warren.toml" || bad "$suite: an upgrade changes the settings"
    if start && message guest guest; then ok "$suite: the new program goes on with the data"; else bad "$suite: $(tail -n 5 "$scratch/log")"; fi
    end "$pid"
    within apt-get -qq remove -y warren >"$scratch/said" 2>&1 || bad "$suite: remove: $(tail -n 3 "$scratch/said")"
    [[ ! -e $root/usr/bin/warren && -e $root/etc/warren/warren.toml ]] || bad "$suite: remove takes the settings or leaves the program"
    within apt-get -qq purge -y warren >"$scratch/said" 2>&1 || bad "$suite: purge: $(tail -n 3 "$scratch/said")"
    if [[ ! -e $root/etc/warren && -d $root/var/lib/warren/store ]] && grep -q 'kept the data' "$scratch/said"; then
        ok "$suite: purge takes everything but the messages, and says so"
    else
        bad "$suite: purge: $(cat "$scratch/said")"
    fi
}

check_source() {
    local root=$scratch/trixie began=$SECONDS
    clean_root trixie || { bad "debootstrap trixie: $(tail -n 1 "$scratch/log")"; return; }
    # The toolchain is this machine's, as rustup would install it.
    mkdir -p "$root/root/.rustup" "$root/root/.cargo"
    mount --rbind "${RUSTUP_HOME:-$HOME/.rustup}" "$root/root/.rustup"
    mount --rbind "${CARGO_HOME:-$HOME/.cargo}" "$root/root/.cargo"
    git clone -q . "$root/warren"
    if chroot "$root" env HOME=/root PATH=/root/.cargo/bin:/usr/bin:/usr/sbin:/bin sh -c 'cd /warren && ./warren.sh up && ./warren.sh down' >"$scratch/said" 2>&1; then
        ok "source on Debian 13: ./warren.sh up in $((SECONDS - began)) s"
    else
        bad "source on Debian 13: $(tail -n 20 "$scratch/said")"
    fi
}

if asked --release || asked --source; then
    if [[ $(id -u) != 0 ]] || ! has debootstrap || [[ ! -x $PYTHON ]]; then
        skip 'release' "root, debootstrap and $PYTHON are needed"
    else
        if asked --release; then
            check_image
            for suite in "${SUITES[@]}"; do check_package "$suite"; done
        fi
        if asked --source; then check_source; fi
    fi
else
    skip 'image, packages, source' 'not asked for (--release, --source)'
fi

echo "$failed failed, $skipped skipped"
exit $((failed > 0))
