#!/usr/bin/env bash
# ./warren.sh package: writes a release into dist/: the program in a tar.gz, a Debian package and an image. It has
# RocksDB and the C++ library inside and needs nothing but the C library, of this system's version or later.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
CARGO_DEB=3.8.0

case $#:${1:-} in
    0:) profile= ;;
    2:--pgo) profile=$2 ;;
    *) echo "usage: ./warren.sh package [--pgo PROFILE]" >&2; exit 2 ;;
esac

say() { printf '%s\n' "$*"; }
version=$(awk -F'"' '/^version/ { print $2; exit }' Cargo.toml)
machine=$(uname -m)
# The names under which the program does what RabbitMQ's tools do.
commands=(rabbitmqctl rabbitmq-diagnostics rabbitmq-plugins rabbitmq-queues rabbitmq-server rabbitmq-streams rabbitmq-upgrade)
name=warren-$version-$machine-linux
# Whoever builds the same commit, with the same profile if any, gets the same octets.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export SOURCE_DATE_EPOCH

# shellcheck source=deploy/package/compiler.sh
. deploy/package/compiler.sh
flags=()
if [ -n "$profile" ]; then
    [ -e "$profile" ] || deploy/package/profile.sh "$profile"
    # Of any other file rustc only warns, and builds without.
    if ! cmp -s -n 8 "$profile" <(printf '\xfflprofi\x81'); then
        say "$profile is no profile: name a file that does not exist, and one is made" >&2
        exit 1
    fi
    # Cargo builds again when a flag changes, so the name tells the content.
    used=$target/$(sha256sum <"$profile" | cut -c 1-16).profdata
    cmp -s "$profile" "$used" || install -D -m 644 "$profile" "$used"
    flags=("-Cprofile-use=$used")
fi
say "building warren $version"
compile "${flags[@]}"

stage=$target/stage
rm -rf "$stage"
mkdir -p "$stage"/{completions,man} dist
objcopy --only-keep-debug "$program" "$stage/warren.debug"
objcopy --strip-unneeded --add-gnu-debuglink="$stage/warren.debug" "$program" "$stage/warren"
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
