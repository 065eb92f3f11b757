#!/usr/bin/env bash
# Regenerates bindings.rs.in from the header of the RocksDB that Cargo.toml names. Needs bindgen 0.72
# (`cargo install bindgen-cli`) and libclang.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
source_of() {
    cargo metadata --format-version 1 --locked |
        python3 -c 'import json, os, sys
for package in json.load(sys.stdin)["packages"]:
    if package["name"] == sys.argv[1]:
        print(os.path.dirname(package["manifest_path"]))' "$1"
}
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
./source.sh "$source"
header=$source/rocksdb/include/rocksdb/c.h
called=$(grep -rhoE 'ffi::rocksdb_[A-Za-z_0-9]+' "$(source_of rocksdb)/src" | sed 's/ffi:://' | sort -u | paste -sd'|')
made=$source/bindings.rs
bindgen "$header" --no-derive-debug --ctypes-prefix libc --no-layout-tests --merge-extern-blocks \
    --disable-header-comment --no-prepend-enum-name \
    --allowlist-function "$called" --allowlist-var "$called" --allowlist-type "$called" -o "$made"
version=$(awk '/#define ROCKSDB_(MAJOR|MINOR|PATCH)/ { printf "%s%s", dot, $3; dot = "." }' \
    "$(dirname "$header")/version.h")
{
    echo "/* From RocksDB $version, include/rocksdb/c.h, by update.sh: what the crate \`rocksdb\` calls. */"
    cat "$made"
} >bindings.rs.in
