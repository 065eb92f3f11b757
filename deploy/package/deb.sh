#!/usr/bin/env bash
# deb.sh TREE VERSION ARCHITECTURE GLIBC FILE: packs the files from tree.sh as a Debian package.
set -euo pipefail
umask 022
here=$(dirname "${BASH_SOURCE[0]}")
tree=$1 version=$2 architecture=$3 glibc=${4:?the glibc version is missing} file=$5

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
cp -a "$tree" "$root"
needrestart=/etc/needrestart/conf.d/warren.conf
install -D -m 0644 "$here/needrestart.conf" "$root$needrestart"
# Unlike du, this does not depend on the file system.
size_kib=$(find "$root" -type f -printf '%s\n' | awk '{ sum += int(($1 + 1023) / 1024) } END { print sum }')

mkdir "$root/DEBIAN"
# A tilde sorts a prerelease before its release. The unit reloads with kill, from procps.
cat >"$root/DEBIAN/control" <<TEXT
Package: warren
Version: ${version/-/\~}-1
Architecture: $architecture
Section: net
Priority: optional
Maintainer: Warren <warren@localhost>
Installed-Size: $size_kib
Depends: libc6 (>= $glibc), passwd, procps
Description: $(sed '2,$s/^/ /' "$here/description.txt")
TEXT
printf '%s\n' "$needrestart" /etc/warren/warren.toml >"$root/DEBIAN/conffiles"
install -m 0644 "$here/triggers" "$root/DEBIAN/"
for script in preinst postinst prerm postrm; do
    sed -e "/^#LIFECYCLE#$/{r $here/lifecycle.sh" -e 'd}' "$here/$script" >"$root/DEBIAN/$script"
    chmod 0755 "$root/DEBIAN/$script"
done
# Older versions of dpkg cannot read zstd, which is Ubuntu's default.
dpkg-deb --root-owner-group -Zxz --build "$root" "$file" >/dev/null
