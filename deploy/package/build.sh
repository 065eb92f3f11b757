#!/usr/bin/env bash
# build.sh [ARCHITECTURE...], for ./warren.sh package: writes a release into dist/. Each architecture gets a tar.gz, a
# Debian package, an RPM, a wheel, an npm package and an image, and one OCI image covers them all. The binary links
# RocksDB and the C++ library statically, and needs only the C library. compile.sh builds it, and lists the variables
# for faster trial builds.
#
# Without arguments, it builds for this machine, and for arm64 if the cross tools are installed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=deploy/package/architectures.sh
. deploy/package/architectures.sh
CACHE=${WARREN_CACHE:-$HOME/.cache/warren}
# The exit status of rootfs.sh if apt has no packages for the architecture.
NO_PACKAGES=3

say() { printf '%s\n' "$*"; }
version=$(awk -F'"' '/^version/ { print $2; exit }' Cargo.toml)
# A wheel's version has no hyphen, even that of a prerelease.
wheel_version=${version//-/}
native=$(native_architecture)
# The names under which the program does what RabbitMQ's tools do.
mapfile -t commands <deploy/package/commands.txt
# Makes the archives reproducible.
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct 2>/dev/null || date +%s)
export SOURCE_DATE_EPOCH
umask 022
export CARGO_TARGET_DIR=$CACHE/package

# select_architecture ARCHITECTURE: sets the variables that the functions below read.
select_architecture() {
    architecture=$1
    stage=$CARGO_TARGET_DIR/stage/$architecture
    output=$CARGO_TARGET_DIR/$(rust_target "$architecture")/release
    triplet='' emulator=()
    if [ "$architecture" != "$native" ]; then
        triplet=$(gnu_triplet "$architecture")
        emulator=("qemu-$(machine_of "$architecture")" -L "/usr/$triplet")
    fi
}

# Prints the version of the compiler that compile.sh uses, whose libstdc++ is in the binary.
gcc_version() {
    local compiler=${triplet:+$triplet-g++} toolchain
    if [ -z "$compiler" ]; then
        toolchain=$(deploy/package/toolchain.sh)
        compiler=${toolchain:+$toolchain/bin/$(machine_of "$architecture")-conda-linux-gnu-g++}
    fi
    "${compiler:-${CXX:-c++}}" -dumpfullversion
}

# Prints the oldest glibc that can run the binary.
glibc_version() {
    readelf --version-info "$stage/warren" | sed -n 's/.*Name: GLIBC_\([0-9.]*\) .*/\1/p' | sort -V | tail -n 1
}

# Runs before the compiler, so that a missing licence fails the build early.
stage_documents() {
    local gcc
    gcc=$(gcc_version)
    rm -rf "$stage"
    mkdir -p "$stage/doc"
    install -m 0644 LICENSE README.md CHANGELOG.md SECURITY.md "$stage/doc/"
    python3 -B deploy/package/notices.py "$(rust_target "$architecture")" "$gcc" "$stage/doc"
}

stage_program() {
    local objcopy=${triplet:+$triplet-}objcopy shell
    mkdir -p "$stage"/{completions,man}
    "$objcopy" --only-keep-debug "$output/warren" "$stage/warren.debug"
    "$objcopy" --strip-unneeded --add-gnu-debuglink="$stage/warren.debug" "$output/warren" "$stage/warren"
    for shell in bash zsh fish; do
        "${emulator[@]}" "$stage/warren" completions $shell >"$stage/completions/warren.$shell"
    done
    "${emulator[@]}" "$stage/warren" manual-pages "$stage/man"
    gzip -9n "$stage"/man/*
}

# pack DIRECTORY: writes dist/DIRECTORY.tar.gz.
pack() {
    tar --sort=name --owner=0 --group=0 --numeric-owner --mode=go-w,a+rX --mtime="@$SOURCE_DATE_EPOCH" \
        -C "$stage" -c "$1" | gzip -9n >"dist/$1.tar.gz"
}

write_archives() {
    local name command
    name=warren-$version-$(machine_of "$architecture")-linux
    mkdir -p "$stage/$name"/{bin,share,systemd}
    cp "$stage/warren" "$stage/$name/bin/"
    for command in "${commands[@]}"; do
        ln -s warren "$stage/$name/bin/$command"
    done
    cp -r "$stage/completions" "$stage/man" "$stage/$name/share/"
    cp deploy/prometheus/warren.rules.yml "$stage/$name/share/"
    cp deploy/grafana/warren.json "$stage/$name/share/grafana-dashboard.json"
    cp deploy/systemd/* "$stage/$name/systemd/"
    cp deploy/package/warren.toml "$stage"/doc/* "$stage/$name/"
    pack "$name"
    mkdir "$stage/$name-debug"
    cp "$stage/warren.debug" "$stage"/doc/{LICENSE,THIRD-PARTY-NOTICES.txt,sbom.cdx.json} "$stage/$name-debug/"
    pack "$name-debug"
}

write_packages() {
    local machine
    machine=$(machine_of "$architecture")
    python3 deploy/package/wrap.py "$stage/warren" "$version" "$machine" "$(glibc_version)" dist "$stage"/doc/* >/dev/null
    deploy/package/tree.sh "$stage" "$stage/tree"
    if command -v dpkg-deb >/dev/null; then
        deploy/package/deb.sh "$stage/tree" "$version" "$architecture" "$(glibc_version)" \
            "dist/warren_${version}_$architecture.deb"
    else
        skipped+=("the $architecture Debian package: dpkg-deb is missing")
    fi
    if command -v rpmbuild >/dev/null; then
        deploy/package/rpm.sh "$stage/tree" "$version" "$machine" "dist/warren-$version-1.$machine.rpm"
    else
        skipped+=("the $architecture RPM: rpmbuild is missing (Debian package rpm)")
    fi
}

write_image() {
    command -v apt-get >/dev/null ||
        { skipped+=("the $architecture image: apt-get is missing; use deploy/docker/Dockerfile"); return; }
    local file=dist/warren-$version-image${triplet:+-$architecture}.tar.gz status=0
    deploy/docker/rootfs.sh "$stage/warren" "$stage/image" ${triplet:+"$architecture"} || status=$?
    if [ $status = $NO_PACKAGES ]; then
        skipped+=("the $architecture image: failed to download $architecture packages from apt's sources")
        return
    fi
    [ $status = 0 ] || exit $status
    python3 deploy/docker/documents.py "$stage/doc" "$stage/image"
    python3 deploy/docker/image.py "$stage/image" "$version" "$file" "$architecture"
    images+=("$file")
}

check_architectures "$@" || exit 2
architectures=() images=() skipped=()
for candidate in $(default_architectures); do
    [[ $# = 0 || " $* " == *" $candidate "* ]] || continue
    reason=
    [ "$candidate" = "$native" ] || reason=$(missing_cross_tool "$candidate")
    if [ -z "$reason" ]; then
        architectures+=("$candidate")
    elif [ $# = 0 ]; then
        skipped+=("$candidate: $reason")
    else
        say "failed to build for $candidate: $reason" >&2
        exit 1
    fi
done

for candidate in "${architectures[@]}"; do
    select_architecture "$candidate"
    say "building warren $version for $architecture"
    stage_documents
    deploy/package/compile.sh "$architecture"
    stage_program
    say "the $architecture binary needs glibc $(glibc_version) or later"
done

# Otherwise SHA256SUMS would list an earlier commit's files for an architecture that is not built now.
mkdir -p dist
rm -f dist/warren[-_]"$version"[-_]* dist/warren_broker-"$wheel_version"-*
for candidate in "${architectures[@]}"; do
    select_architecture "$candidate"
    write_archives
    write_packages
    write_image
done
[ ${#images[@]} = 0 ] || python3 deploy/docker/oci.py "dist/warren-$version-oci.tar" "${images[@]}"

cd dist
sha256sum -- warren[-_]"$version"[-_]* warren_broker-"$wheel_version"-* >SHA256SUMS
ls -l
for reason in "${skipped[@]}"; do say "skipped $reason"; done
