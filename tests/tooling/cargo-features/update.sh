#!/usr/bin/env bash
# Regenerates this package's dependencies with cargo-hakari. Run it after you add a third-party crate or feature.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
tools=${WARREN_CACHE:-$HOME/.cache/warren}/tools
[ -x "$tools/bin/cargo-hakari" ] || cargo install --quiet --locked --debug --root "$tools" cargo-hakari
PATH=$tools/bin:$PATH cargo hakari generate
