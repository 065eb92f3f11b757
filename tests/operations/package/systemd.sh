#!/usr/bin/env bash
# systemd.sh DEB: tests the Debian package under a real systemd, in an emulated Debian machine without a network.
# Exits with 0 if it passes, and with 77 if it is skipped; the last line is then the reason.
set -euo pipefail
here=$(dirname "${BASH_SOURCE[0]}")
package=${1:?usage: systemd.sh DEB}
SUITE=trixie
root=${WARREN_CACHE:-$HOME/.cache/warren}/roots/systemd-$SUITE
PATH=$PATH:/usr/sbin

skip() { echo "$1" && exit 77; }
fail() { echo "$1" && exit 1; }

[ -f "$package" ] || fail "$package is missing"
[ "$(id -u)" = 0 ] || skip "debootstrap needs root"
for pair in dpkg-deb:dpkg debootstrap:debootstrap mkfs.ext4:e2fsprogs qemu-system-x86_64:qemu-system-x86; do
    command -v "${pair%:*}" >/dev/null || skip "${pair%:*} is missing (Debian package ${pair#*:})"
done
architecture=$(dpkg-deb --field "$package" Architecture)
[ "$architecture $(uname -m)" = "amd64 x86_64" ] || skip "this test needs an amd64 package and an amd64 machine"

mkdir -p "$root"
work=$(mktemp -d "$root.XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT

create_root() {
    local archive
    # shellcheck disable=SC2016 # apt expands it
    archive=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p)
    echo "installing Debian $SUITE in $root"
    rm -rf --one-file-system "$root"
    mkdir -p "$root"
    # The namespace takes debootstrap's mounts with it if the test is interrupted.
    unshare --mount debootstrap --variant=minbase --include=systemd-sysv,procps,linux-image-cloud-amd64 \
        "$SUITE" "$root" "${DEBIAN_MIRROR:-$archive}" >"$work/log" 2>&1 ||
        skip "failed to install Debian $SUITE: $(tail -n 1 "$work/log")"
    rm -f "$root"/var/cache/apt/archives/*.deb
    echo broker >"$root/etc/hostname"
    printf '127.0.0.1 localhost\n127.0.1.1 broker\n' >"$root/etc/hosts"
    touch "$root/complete"
}

write_disk() {
    local copy=$work/root
    # With hard links, new files cost no copy of the cached root, and leave it unchanged.
    cp -al "$root" "$copy"
    cp "$package" "$copy/mnt/warren.deb"
    cp "$here/systemd_guest.sh" "$copy/mnt/test.sh"
    dpkg-deb --raw-extract "$package" "$work/next"
    sed -i 's/^Version: .*/&+next/' "$work/next/DEBIAN/control"
    dpkg-deb -Znone --build "$work/next" "$copy/mnt/next.deb" >/dev/null
    cat >"$copy/etc/systemd/system/test.service" <<'UNIT'
[Unit]
After=warren.service
SuccessAction=poweroff
FailureAction=poweroff
[Service]
ExecStart=/bin/bash /mnt/test.sh
StandardOutput=file:/dev/ttyS0
UNIT
    ln -s ../test.service "$copy/etc/systemd/system/multi-user.target.wants/"
    mkfs.ext4 -q -E lazy_journal_init=1 -d "$copy" "$work/disk" 20G >/dev/null
}

[ -e "$root/complete" ] || create_root
write_disk
# The kernel has NVMe built in, so it needs no initrd and no udev, which are slow to emulate.
kernel='root=/dev/nvme0n1 rootwait rootflags=noinit_itable rw mitigations=off console=ttyS1 systemd.getty_auto=no'
kernel+=' systemd.mask=systemd-udev-trigger.service systemd.mask=getty.target'
status=0
timeout --foreground 900 qemu-system-x86_64 -m 2G -nic none -display none \
    -serial stdio -serial "file:$work/console" \
    -drive "file=$work/disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=1 \
    -kernel "$root/vmlinuz" -append "$kernel" </dev/null | tee "$work/log" || status=$?
if grep -q '^FAILED' "$work/log"; then
    fail "the package failed under systemd"
elif ! grep -q '^passed' "$work/log"; then
    tail -n 30 "$work/console"
    fail "the test did not finish; the emulator's exit status is $status"
fi
