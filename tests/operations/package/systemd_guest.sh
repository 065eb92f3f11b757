#!/usr/bin/env bash
# The steps of systemd.sh. They run inside its emulated machine, which boots twice.
set -uo pipefail
[ "$0" = /mnt/test.sh ] || { echo "run systemd.sh instead: this script reboots the machine" && exit 2; }

# check NAME COMMANDS: stops at the first failure, because each step builds on the previous one.
check() {
    if eval "$2" >/tmp/output 2>&1; then
        echo "ok      $1"
    else
        echo "FAILED  $1"
        tail -n 10 /tmp/output
        journalctl -u warren -n 20 -o cat | cut -c1-300
        exit 1
    fi
}
show() { systemctl show --value -p "$1" warren; }
is_stopped() { [ "$(show ActiveState)" = inactive ] && ! grep -qsx warren /proc/[0-9]*/comm; }
publish() { warren publish orders --body "$1" --timeout 60; }
receives() { [ "$(warren consume orders --lines --count $# --wait 60 --timeout 60 | xargs)" = "$*" ]; }
is_configured() { grep -qx 'heartbeat_s = 17' /etc/warren/warren.toml; }

# restarts_after PID: waits until another process serves clients.
restarts_after() {
    for _ in $(seq 120); do
        if [ "$(show MainPID)" != "$1" ] && [ "$(show ActiveState)" = active ]; then return 0; fi
        sleep 1
    done
    return 1
}

# shellcheck disable=SC2016 # check expands the commands
if [ ! -e /rebooted ]; then
    check "installing does not start or enable the service" \
        'dpkg -i /mnt/warren.deb && is_stopped && [ "$(show UnitFileState)" = disabled ]'
    check "the service starts as the user warren" \
        'echo "heartbeat_s = 17" >>/etc/warren/warren.toml && systemctl enable --now warren &&
            [ "$(stat -c %U "/proc/$(show MainPID)")" = warren ]'
    check "the node confirms a message" \
        'rabbitmqadmin declare queue name=orders durable=true && publish one && rabbitmqctl list_queues | grep orders'
    check "a restart keeps the message" 'pid=$(show MainPID) && systemctl restart warren && restarts_after $pid && receives one'
    check "a reload keeps the process" 'pid=$(show MainPID) && systemctl reload warren && publish two && [ $pid = $(show MainPID) ]'
    check "systemd restarts a crashed node" 'pid=$(show MainPID) && kill -KILL $pid && restarts_after $pid && receives two'
    check "the backup timer can be enabled, and its service writes a backup" \
        'systemctl enable --now warren-backup.timer && systemctl start warren-backup &&
            warren backup --verify /var/lib/warren-backups/*Z'
    check "an upgrade keeps the process and the configuration" \
        'pid=$(show MainPID) && dpkg -i /mnt/next.deb | grep "still running the previous version" &&
            publish three && [ $pid = $(show MainPID) ] && is_configured'
    touch /rebooted
    # Without D-Bus, systemctl prints a warning and asks systemd directly.
    systemctl reboot 2>/dev/null
    sleep infinity
else
    check "the upgraded node starts at boot, with its message" 'restarts_after 0 && receives three && publish four'
    check "removing stops the service, and keeps the configuration" \
        'dpkg --remove warren && is_stopped && is_configured && [ ! -L /usr/sbin/rabbitmqctl ] &&
            [ ! -L /etc/systemd/system/multi-user.target.wants/warren.service ]'
    check "purging keeps only the data" 'dpkg --purge warren | grep "kept the data" && [ ! -e /etc/warren ]'
    check "a new installation has the message" 'dpkg -i /mnt/warren.deb && systemctl start warren && receives four'
    echo passed
fi
