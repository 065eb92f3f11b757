#!/usr/bin/env bash
# Builds the RocksDB that Cargo.toml names, once, and prints the folder of its librocksdb.a. For machines whose
# own RocksDB is missing or too old, and for packages, which have it inside. With a GNU triplet as its argument
# (aarch64-linux-gnu), it uses that toolchain.
#
# Several source files are compiled as one: most of the time would go into reading the same headers 340 times.
# Files that do not go together are compiled alone.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
CXX=${CXX:-c++}
triplet=${1:-}
[ -z "$triplet" ] || CXX=$triplet-g++
TOGETHER=12
# Raise this when a change to this script or to crc32c.cc must replace the cached libraries.
REVISION=2

version=$(awk -F'[+"]' '/^version/ { print $3 }' Cargo.toml)
folder=$CACHE/rocksdb-$version-$REVISION${triplet:+-$triplet}
if [ -s "$folder/librocksdb.a" ]; then
    echo "$folder"
    exit
fi

say() { printf '%s\n' "$*" >&2; }
build=$folder/build
rm -rf "$build"
source=$build/source
./source.sh "$source"
cp crc32c.cc "$source/warren_crc32c.cc"
# On arm64, RocksDB checks at run time whether the processor has these extensions.
extensions=
[[ $($CXX -dumpmachine) != aarch64* ]] || extensions=-march=armv8-a+crc+crypto
# As the published librocksdb-sys compiles it.
cat >"$build/compile" <<TEXT
#!/bin/sh
cd "$source" && exec $CXX -std=c++20 -O2 $extensions -fPIC -ffunction-sections -fdata-sections -w -include cstdint \\
    -I rocksdb/include -I rocksdb -I . -DNDEBUG -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX \\
    -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT \\
    -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT -c -x c++ "\$1" -o "\$1.o"
TEXT
cat >"$build/part" <<'TEXT'
#!/bin/sh
# Compiles a part; if its files do not go together, each of them.
folder=$(dirname "$0")
"$folder/compile" "$1" 2>>"$folder/apart.log" && exit
grep -o '".*"' "$1" | tr -d '"' | while read -r file; do
    single=$1-$(echo "$file" | tr / -)
    echo "#include \"$file\"" >"$single"
    "$folder/compile" "$single" || exit 255
done
TEXT
chmod +x "$build/compile" "$build/part"
{
    grep -vxE 'util/(build_version|crc32c).cc' "$source/rocksdb_lib_sources.txt" | grep . | sed 's|.*|#include "rocksdb/&"|'
    printf '#include "%s"\n' build_version.cc warren_crc32c.cc
} | split -l "$TOGETHER" -d -a 3 --additional-suffix=.cc - "$build/part-"

processors=$(nproc)
parts=("$build"/part-*.cc)
say "building RocksDB $version, once, in ${#parts[@]} parts on $processors processors"
began=$SECONDS
printf '%s\0' "${parts[@]}" | xargs -0 -n 1 -P "$processors" "$build/part" 2>"$build/errors.log" &
builder=$!
said=0
while kill -0 "$builder" 2>/dev/null; do
    sleep 1
    built=$(find "$build" -name 'part-???.cc.o' | wc -l)
    if [ "$built" -ge $((said + 5)) ]; then
        said=$built
        left=$(((SECONDS - began) * (${#parts[@]} - built) / built))
        say "RocksDB: $built of ${#parts[@]} parts, about $((left / 60 + 1)) minutes left"
    fi
done
if ! wait "$builder"; then
    tail -n 30 "$build/errors.log" >&2
    say "RocksDB does not build; everything that was said: $build/errors.log"
    exit 1
fi
find "$build" -name '*.o' -print0 | sort -z | xargs -0 "${triplet:+$triplet-}ar" crs "$folder/librocksdb.a.new"
mv "$folder/librocksdb.a.new" "$folder/librocksdb.a"
rm -rf "$build"
echo "$folder"
