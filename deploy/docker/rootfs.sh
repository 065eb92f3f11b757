#!/bin/sh
# rootfs.sh PROGRAM DIRECTORY [arm64]: writes the image's files: the program, the C library, and a shell for health
# checks and debugging. Needs apt-get and dpkg-deb, but not root.
#
# With `arm64`, it builds an arm64 image on another architecture, which also needs qemu-user. It then exits with status 3
# if it fails to download the arm64 packages.
set -eu
program=$1 root=$2 foreign=${3:-}
here=$(dirname "$0")
mkdir -p "$root"
root=$(cd "$root" && pwd)

parts=$(mktemp -d)
trap 'rm -rf "$parts"' EXIT
# apt's own download user cannot write to this directory.
apt_get() { (cd "$parts" && apt-get -qq -o APT::Sandbox::User=root "$@"); }
packages='libc6 libgcc-s1 busybox-static bash-static'
download() {
    # shellcheck disable=SC2086 # a list of names
    apt_get "$@" download $packages || return
    # The copyright file of libgcc-s1 is in this package.
    apt_get "$@" download "$(dpkg-deb --field "$parts"/libgcc-s1_*.deb Depends | grep -o 'gcc-[0-9]*-base')"
}
case $foreign in
    '')
        emulator='env'
        download
        ;;
    arm64)
        emulator=qemu-aarch64
        # Separate package lists leave the host's apt and dpkg configuration unchanged.
        mkdir -p "$parts/apt/lists/partial"
        : >"$parts/apt/status"
        set -- -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Acquire::Languages=none \
            -o Dir::State::Lists="$parts/apt/lists" -o Dir::State::status="$parts/apt/status" -o Dir::Cache="$parts/apt"
        # An unrelated source may have no arm64 packages, so only the download has to succeed.
        apt_get "$@" update || true
        download "$@" || exit 3
        ;;
    *)
        echo "unsupported architecture '$foreign'" >&2
        exit 2
        ;;
esac
for package in "$parts"/*.deb; do dpkg-deb --extract "$package" "$parts/all"; done

# /lib and the like are links, as in Debian itself.
mkdir -p "$root/usr/bin" "$root/usr/lib" "$root/usr/lib64" "$root/etc/rabbitmq/conf.d" "$root/tmp" "$root/var/lib" \
    "$root/proc" "$root/sys" "$root/dev"
for folder in bin lib lib64; do ln -s "usr/$folder" "$root/$folder"; done
for folder in lib usr/lib; do
    [ ! -d "$parts/all/$folder" ] || (cd "$parts/all/$folder" && tar -c --exclude=gconv --exclude=audit --exclude='*.o' .) |
        tar -x -C "$root/usr/lib"
done
for folder in lib64 usr/lib64; do
    [ ! -d "$parts/all/$folder" ] || cp -a "$parts/all/$folder/." "$root/usr/lib64/"
done
cp "$parts"/all/*bin/busybox "$root/usr/bin/" 2>/dev/null || cp "$parts/all/usr/bin/busybox" "$root/usr/bin/"
# Entrypoint scripts use all kinds of tools, and `kubectl cp` needs tar.
applets=$("$emulator" "$root/usr/bin/busybox" --list)
for command in $applets; do
    [ -e "$root/usr/bin/$command" ] || ln -s busybox "$root/usr/bin/$command"
done
rm -f "$root/usr/bin/bash"
cp "$(find "$parts/all" -type f -path '*bin/bash-static')" "$root/usr/bin/bash"

# Vulnerability scanners and documents.py read status.d. The copyright files refer to common-licenses.
mkdir -p "$root/var/lib/dpkg/status.d"
for package in $packages; do
    dpkg-deb --field "$parts/$package"_*.deb >"$root/var/lib/dpkg/status.d/$package"
    install -D -m 0644 "$parts/all/usr/share/doc/$package/copyright" "$root/usr/share/doc/$package/copyright"
done
cp -R /usr/share/common-licenses "$root/usr/share/"

cp "$program" "$root/usr/bin/warren"
chmod 0755 "$root/usr/bin/warren"
for command in rabbitmqctl rabbitmq-diagnostics rabbitmq-plugins rabbitmq-queues rabbitmq-server rabbitmq-streams rabbitmq-upgrade; do
    ln -s warren "$root/usr/bin/$command"
done
mkdir -p "$root/usr/local/bin" "$root/opt/rabbitmq"
cp "$here/docker-entrypoint.sh" "$root/usr/local/bin/"
chmod 0755 "$root/usr/local/bin/docker-entrypoint.sh"
# Not a link, so that a download or a mount at this path cannot replace the program.
printf '#!/bin/sh\nexec /usr/bin/warren rabbitmqadmin "$@"\n' >"$root/usr/local/bin/rabbitmqadmin"
chmod 0755 "$root/usr/local/bin/rabbitmqadmin"
# Scripts call RabbitMQ's tools by these paths too.
ln -s bin "$root/usr/sbin"
ln -s usr/bin "$root/sbin"
ln -s ../../usr/bin "$root/opt/rabbitmq/sbin"
cp "$here/10-defaults.conf" "$root/etc/rabbitmq/conf.d/"

printf 'root:x:0:0:root:/:/bin/sh\nwarren:x:999:999:Warren:/var/lib/warren:/bin/sh\n' >"$root/etc/passwd"
echo 'rabbitmq:x:999:999:RabbitMQ:/var/lib/rabbitmq:/bin/sh' >>"$root/etc/passwd"
printf 'root:x:0:\nwarren:x:999:\nrabbitmq:x:999:\n' >"$root/etc/group"
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
# For any user, whom the container's owner may choose; a volume takes these modes over.
mkdir -p "$root/var/lib/warren" "$root/var/lib/rabbitmq/mnesia"
chmod 1777 "$root/tmp" "$root/var/lib/warren" "$root/var/lib/rabbitmq" "$root/var/lib/rabbitmq/mnesia"
# As in RabbitMQ's image, so that `rabbitmq-plugins enable` and entrypoint scripts can write there as any user.
chmod 1777 "$root/etc/rabbitmq" "$root/etc/rabbitmq/conf.d"
