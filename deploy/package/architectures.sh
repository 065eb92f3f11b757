# Sourced by warren.sh, build.sh and compile.sh. Architectures have Debian's names, which container images use as well.

native_architecture() {
    case $(uname -m) in
        x86_64) echo amd64 ;;
        aarch64) echo arm64 ;;
        *) uname -m ;;
    esac
}

default_architectures() {
    native_architecture
    [ "$(native_architecture)" = arm64 ] || echo arm64
}

# machine_of ARCHITECTURE: its name in `uname -m` and in target triples.
machine_of() {
    case $1 in
        amd64) echo x86_64 ;;
        arm64) echo aarch64 ;;
        *) echo "$1" ;;
    esac
}

# rust_target ARCHITECTURE
rust_target() { echo "$(machine_of "$1")-unknown-linux-gnu"; }

# gnu_triplet ARCHITECTURE: the prefix of Debian's cross tools. Their libraries are in /usr/TRIPLET.
gnu_triplet() { echo "$(machine_of "$1")-linux-gnu"; }

# check_architectures ARCHITECTURE...: fails if one is neither native nor arm64.
check_architectures() {
    local architecture
    for architecture in "$@"; do
        default_architectures | grep -xF -- "$architecture" >/dev/null && continue
        echo "unsupported architecture '$architecture'; this machine builds: $(default_architectures | xargs)" >&2
        return 1
    done
}

# The major version of the LLVM inside rustc.
llvm_version() { rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p'; }

has_rust_std() { compgen -G "$(rustc --print target-libdir --target "$(rust_target "$1")")/libstd-*.rlib" >/dev/null; }

# missing_cross_tool ARCHITECTURE: prints why this machine cannot cross-compile for it, or nothing if it can.
missing_cross_tool() {
    local compiler emulator
    compiler=$(gnu_triplet "$1")-g++ emulator=qemu-$(machine_of "$1")
    if ! command -v "$compiler" >/dev/null; then
        echo "$compiler is missing (Debian package g++-$(gnu_triplet "$1"))"
    elif ! command -v "$emulator" >/dev/null; then
        echo "$emulator is missing (Debian package qemu-user)"
    elif ! has_rust_std "$1"; then
        echo "the Rust standard library is missing (rustup target add $(rust_target "$1"))"
    fi
}
