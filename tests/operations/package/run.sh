#!/usr/bin/env bash
# run.sh BINARY: tests the artifacts in dist/ and their binary, whose RocksDB and glibc differ from those of the other tests.
set -euo pipefail
WARREN_BIN=$(realpath "$1")
export WARREN_BIN
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."

if ! command -v dpkg-query >/dev/null; then
    echo "skipped the tests of the packaged binary: they install Debian packages"
    exit
fi
./warren.sh suite tests/operations/upgrade/test_stored.py tests/operations/upgrade/test_stored_standby.py tests/operations/package
if [ "$(id -u)" != 0 ] && ! command -v sudo >/dev/null; then
    echo "skipped the crash and power-loss tests: they need root"
    exit
fi
./warren.sh qualify chaos -- kill-all power-one power-all torn-all
