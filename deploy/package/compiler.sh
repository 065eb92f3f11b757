# shellcheck shell=bash
# How a release is compiled. Sourced by build.sh and profile.sh: a profile fits only a program that is compiled as the
# one that made it.

target=${WARREN_CACHE:-$HOME/.cache/warren}/package
# With a target named, flags do not apply to build scripts and macros.
triple=$(rustc --print host-tuple)
# shellcheck disable=SC2034 # the caller's
program=$target/$triple/release/warren

# compile [FLAG]: makes $program, with RocksDB and the C++ library inside; the flag is for rustc.
compile() {
    local rocksdb flags
    rocksdb=$(deploy/package/rocksdb.sh)
    # The linker takes the first libstdc++ that it finds, and here this is one to link in.
    cp "$("${CXX:-c++}" -print-file-name=libstdc++.a)" "$rocksdb/"
    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=("$@")
    # Made over all crates at once: an eighth less CPU for each message.
    CARGO_PROFILE_RELEASE_LTO=fat CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1 \
        CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && printf %s "${flags[*]}") \
        ROCKSDB_LIB_DIR=$rocksdb ROCKSDB_STATIC=1 CARGO_TARGET_DIR=$target \
        cargo build --release --locked -p warren --target "$triple"
}
