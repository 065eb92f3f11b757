#!/usr/bin/env bash
# Checks the third-party crates against deny.toml: licences, duplicate versions, sources and security advisories.
set -euo pipefail

cargo-deny --locked check licenses bans sources
if timeout 60 cargo-deny fetch db 2>/dev/null; then
    cargo-deny --locked check --disable-fetch advisories
else
    echo "skipped the advisories: failed to download their database"
fi
