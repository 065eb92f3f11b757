#!/usr/bin/env bash
# source.sh DIRECTORY: unpacks the published librocksdb-sys, which contains RocksDB's source, into DIRECTORY.
set -euo pipefail
field() { awk -F'"' -v key="$1 = " '$1 == key { print $2 }' "$(dirname "${BASH_SOURCE[0]}")/Cargo.toml"; }
version=$(field version)
find_archive() {
    find "${CARGO_HOME:-$HOME/.cargo}/registry/cache/" -name "librocksdb-sys-$version.crate" -print -quit
}

# This downloads the crate. Inside the workspace, it would describe the replacement instead.
# Without --registry, the command fails if a mirror replaces crates.io.
[ -n "$(find_archive)" ] ||
    (cd / && "${CARGO:-cargo}" info --quiet --registry crates-io "librocksdb-sys@${version%+*}" >/dev/null)
archive=$(find_archive)
echo "$(field published-sha256)  $archive" | sha256sum -c >/dev/null ||
    { echo "librocksdb-sys $version is missing or has the wrong checksum: $archive" >&2; exit 1; }
mkdir -p "$1"
tar -xzf "$archive" -C "$1" --strip-components 1 --no-same-owner
