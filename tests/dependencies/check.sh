#!/usr/bin/env bash
# Checks the third-party crates against deny.toml: licences, duplicate versions, sources and security advisories.
set -euo pipefail
VERSION=0.19.0
root=${WARREN_CACHE:?}/cargo-deny-$VERSION
deny=$root/bin/cargo-deny

# conda-forge's build saves several minutes of compiling.
if [ ! -x "$deny" ] && command -v micromamba >/dev/null; then
    micromamba create -q -y -p "$root" -c conda-forge "cargo-deny=$VERSION" || rm -rf "$root"
fi
[ -x "$deny" ] || env -u CARGO_TARGET_DIR cargo install --quiet --locked --debug --root "$root" --version "$VERSION" cargo-deny

"$deny" --locked check licenses bans sources
if timeout 60 "$deny" fetch db 2>/dev/null; then
    "$deny" --locked check --disable-fetch advisories
else
    echo "skipped the advisories: failed to download their database"
fi
