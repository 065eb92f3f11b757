#!/usr/bin/env bash
# Installs a C and C++ compiler for this machine that links against glibc 2.28, and prints its directory. A binary
# needs the glibc that it was linked against, and 2.28 is that of RHEL 8. Prints nothing if micromamba is missing.
set -euo pipefail
GLIBC=2.28
GCC=14

case $(uname -m) in
    x86_64) platform=linux-64 ;;
    aarch64) platform=linux-aarch64 ;;
    *) exit ;;
esac
directory=${WARREN_CACHE:-$HOME/.cache/warren}/gcc-$GCC-glibc-$GLIBC
if [ ! -e "$directory/complete" ]; then
    command -v micromamba >/dev/null || exit 0
    micromamba create -q -y -p "$directory" -c conda-forge \
        "gxx_impl_$platform=$GCC" "sysroot_$platform=$GLIBC" patchelf >&2
    touch "$directory/complete"
fi
echo "$directory"
