#!/usr/bin/env bash
# ./warren.sh package: writes a release into dist/: the program in a tar.gz, a Debian package and an image. It has
# RocksDB and the C++ library inside and needs nothing but the C library, of this system's version or later.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
CARGO_DEB=3.8.0

say() { printf '%s\n' "$*"; }
version=$(awk -F'"' '/^version/ { print $2; exit }' Cargo.toml)
machine=$(uname -m)
# The names under which the program does what RabbitMQ's tools do.
commands=(rabbitmqctl rabbitmq-diagnostics rabbitmq-plugins rabbitmq-queues rabbitmq-server rabbitmq-streams rabbitmq-upgrade)
name=warren-$version-$machine-linux
# Whoever builds the same commit gets the same octets.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export SOURCE_DATE_EPOCH

rocksdb=$(deploy/package/rocksdb.sh)
# The linker takes the first libstdc++ that it finds, and here this is one to link in.
cp "$("${CXX:-c++}" -print-file-name=libstdc++.a)" "$rocksdb/"
say "building warren $version"
target=$CACHE/package
# Made over all crates at once: twice the time, and an eighth less CPU for each message.
export CARGO_PROFILE_RELEASE_LTO=fat CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1
export CARGO_PROFILE_RELEASE_DEBUG=line-tables-only
ROCKSDB_LIB_DIR=$rocksdb ROCKSDB_STATIC=1 CARGO_TARGET_DIR=$target cargo build --release --locked -p warren

stage=$target/stage
rm -rf "$stage"
mkdir -p "$stage"/{completions,man} dist
objcopy --only-keep-debug "$target/release/warren" "$stage/warren.debug"
objcopy --strip-unneeded --add-gnu-debuglink="$stage/warren.debug" "$target/release/warren" "$stage/warren"
for shell in bash zsh fish; do "$stage/warren" completions $shell >"$stage/completions/warren.$shell"; done
"$stage/warren" manual-pages "$stage/man"
gzip -9n "$stage"/man/*

pack() { # DIRECTORY: writes dist/DIRECTORY.tar.gz
    tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$stage" -c "$1" |
        gzip -9n >"dist/$1.tar.gz"
}
mkdir -p "$stage/$name"/{bin,share,systemd}
cp "$stage/warren" "$stage/$name/bin/"
for command in "${commands[@]}"; do
    ln -s warren "$stage/$name/bin/$command"
done
cp -r "$stage/completions" "$stage/man" "$stage/$name/share/"
cp deploy/systemd/* "$stage/$name/systemd/"
cp deploy/package/warren.toml LICENSE README.md "$stage/$name/"
pack "$name"
mkdir "$stage/$name-debug"
cp "$stage/warren.debug" "$stage/$name-debug/"
pack "$name-debug"

if command -v dpkg-deb >/dev/null; then
    tool=$CACHE/tools/bin/cargo-deb
    [ "$("$tool" --version 2>/dev/null)" = "$CARGO_DEB" ] ||
        CARGO_TARGET_DIR=$CACHE/tools/target cargo install --quiet --locked --root "$CACHE/tools" \
            --version "$CARGO_DEB" cargo-deb
    # Its assets are named relative to the target directory.
    rm -rf "$target/release/package"
    mkdir -p "$target/release/package/rabbitmq"
    cp -r "$stage"/{warren,completions,man} "$target/release/package/"
    for command in "${commands[@]}"; do
        ln -s ../../../bin/warren "$target/release/package/rabbitmq/$command"
    done
    CARGO_TARGET_DIR=$target "$tool" --quiet --no-build --no-strip --locked -p warren \
        --output "dist/warren_${version}_$(dpkg --print-architecture).deb"
else
    say "no Debian package: dpkg-deb is missing"
fi
if command -v apt-get >/dev/null; then
    deploy/docker/rootfs.sh "$stage/warren" "$stage/image"
    python3 deploy/docker/image.py "$stage/image" "$version" "dist/warren-$version-image.tar.gz"
else
    say "no image: apt-get is missing; deploy/docker/Dockerfile makes it"
fi
cd dist
sha256sum -- "warren"*"$version"* >SHA256SUMS
ls -l
