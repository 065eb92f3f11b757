#!/usr/bin/env bash
# compile.sh ARCHITECTURE, for build.sh: compiles the binary of a release into $CARGO_TARGET_DIR/TARGET/release.
#
# A native build is compiled twice. The first binary is instrumented and runs training.py, and the second is optimized
# with that profile. For faster trial builds:
#   WARREN_PGO=0                                 compiles once, without a profile
#   CARGO_PROFILE_RELEASE_*                      override the optimization settings
#   WARREN_ROCKSDB_AMD64, WARREN_ROCKSDB_ARM64   name a writable directory with a prebuilt librocksdb.a
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=deploy/package/architectures.sh
. deploy/package/architectures.sh
architecture=$1
target=$(rust_target "$architecture")
binary=$CARGO_TARGET_DIR/$target/release/warren
# Link-time optimization doubles the build time, and saves an eighth of the CPU time per message.
export CARGO_PROFILE_RELEASE_LTO=${CARGO_PROFILE_RELEASE_LTO:-fat}
export CARGO_PROFILE_RELEASE_CODEGEN_UNITS=${CARGO_PROFILE_RELEASE_CODEGEN_UNITS:-1}
export CARGO_PROFILE_RELEASE_DEBUG=${CARGO_PROFILE_RELEASE_DEBUG:-line-tables-only}

say() { printf '%s\n' "$*"; }

# Sets triplet to the prefix of the compilers, which is empty for the system's own.
select_toolchain() {
    triplet='' toolchain=''
    if [ "$architecture" != "$(native_architecture)" ]; then
        triplet=$(gnu_triplet "$architecture")
    else
        toolchain=$(deploy/package/toolchain.sh)
        if [ -z "$toolchain" ]; then
            say "skipped the build for glibc 2.28: micromamba is missing, so the binary will need this system's glibc"
            return
        fi
        triplet=$(machine_of "$architecture")-conda-linux-gnu
        PATH=$PATH:$toolchain/bin
    fi
    local suffix=${target//-/_}
    export "CC_$suffix=$triplet-gcc" "CXX_$suffix=$triplet-g++" "AR_$suffix=$triplet-ar"
    export "CARGO_TARGET_${suffix^^}_LINKER=$triplet-gcc"
}

select_rocksdb() {
    local prebuilt=WARREN_ROCKSDB_${architecture^^} compiler=${triplet:+$triplet-g++}
    ROCKSDB_LIB_DIR=${!prebuilt:-$(patches/librocksdb-sys/compile.sh "$triplet")}
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
    # The linker takes the first libstdc++ that it finds, so a static one goes first in its search path.
    cp -p "$("${compiler:-${CXX:-c++}}" -print-file-name=libstdc++.a)" "$ROCKSDB_LIB_DIR/"
}

# build [FLAG]: with an explicit --target, the flag does not apply to build scripts and procedural macros.
build() {
    local flags
    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=("$@")
    CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}") cargo build --release --locked -p warren --target "$target"
    # conda-forge's compiler makes the binary search for libraries in the compiler's own directory.
    [ -z "$toolchain" ] || patchelf --remove-rpath "$binary"
}

# Prints the llvm-profdata that can read this rustc's profiles, whose format changes with LLVM's major version.
find_profdata() {
    local candidate
    for candidate in "$(rustc --print sysroot)/lib/rustlib/$target/bin/llvm-profdata" \
        "llvm-profdata-$(llvm_version)" llvm-profdata; do
        [[ $("$candidate" --version 2>/dev/null) != *"LLVM version $(llvm_version)."* ]] || { echo "$candidate" && return; }
    done
}

# Sets profile to the profile of the current source.
train() {
    local raw=$CARGO_TARGET_DIR/profiles/raw
    build "-Cprofile-generate=$raw"
    # Cargo rebuilds only when a flag changes, so the name must change with the binary.
    profile=$CARGO_TARGET_DIR/profiles/$(cat "$binary" deploy/package/training.py | sha256sum | cut -c1-16).profdata
    [ ! -s "$profile" ] || return 0
    say "collecting the profile"
    rm -rf "$CARGO_TARGET_DIR/profiles"
    LLVM_PROFILE_FILE=$raw/%m.profraw python3 deploy/package/training.py "$binary"
    "$profdata" merge -o "$profile.new" "$raw"
    mv "$profile.new" "$profile"
}

select_toolchain
select_rocksdb
profile=''
if [ "$architecture" = "$(native_architecture)" ] && [ "${WARREN_PGO:-1}" != 0 ]; then
    profdata=$(find_profdata)
    if [ -n "$profdata" ]; then
        train
    else
        say "skipped profile-guided optimization: llvm-profdata $(llvm_version) is missing"
    fi
fi
build ${profile:+"-Cprofile-use=$profile"}
