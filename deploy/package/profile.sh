#!/usr/bin/env bash
# profile.sh FILE: writes which code of Warren runs how often, for profile-guided optimization. A message on a quiet
# node passes through much code once; with a profile the compiler puts that code together, and the rest elsewhere.
set -euo pipefail
profile=$(realpath -m "${1:?usage: profile.sh FILE}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=deploy/package/compiler.sh
. deploy/package/compiler.sh

# The format of the counts changes with LLVM's version.
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
merger=
for candidate in "$(rustc --print sysroot)/lib/rustlib/$triple/bin/llvm-profdata" "llvm-profdata-$llvm" llvm-profdata; do
    [[ $("$candidate" --version 2>/dev/null) != *"LLVM version $llvm."* ]] || merger=$candidate
done
if [ -z "$merger" ]; then
    echo "llvm-profdata of LLVM $llvm is missing: rustup component add llvm-tools, or install llvm-$llvm" >&2
    exit 1
fi

mkdir -p "$(dirname "$profile")"
counts=$target/counts
echo "building a program that counts"
compile "-Cprofile-generate=$counts"
rm -rf "$counts"
echo "putting three of them under load, for some minutes"
LLVM_PROFILE_FILE=$counts/%m.profraw python3 benches/train.py "$program"
"$merger" merge -o "$profile" "$counts"
