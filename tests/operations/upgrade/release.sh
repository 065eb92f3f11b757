#!/usr/bin/env bash
# release.sh COMMIT: builds a release from git history into the cache, unless it is there already.
# release.sh COMMIT --packaged: builds it as its packages were built, for benchmarks, into releases/COMMIT-packaged.
set -euo pipefail

commit=$1
case ${2:-} in
    '' | --packaged) release=${WARREN_CACHE:?}/releases/$commit${2:+-packaged} ;;
    *) echo "unknown option: $2" >&2; exit 2 ;;
esac
[ ! -x "$release/warren" ] || exit 0
git cat-file -e "$commit" || { echo "commit $commit is missing: run git fetch --unshallow" >&2; exit 1; }
echo "building release $commit"
rm -rf "$release"
mkdir -p "$release/source"
git archive "$commit" | tar -x -C "$release/source"
changed_patches=$(git diff --no-renames --diff-filter=M --name-only "$commit" -- patches)
cd "$release/source"
if [ -n "${2:-}" ]; then
    # shellcheck source=deploy/package/architectures.sh
    . deploy/package/architectures.sh
    export CARGO_TARGET_DIR=$release/source/target
    deploy/package/compile.sh "$(native_architecture)"
    # The packages' binary is stripped too.
    objcopy --strip-unneeded "$CARGO_TARGET_DIR/$(rust_target "$(native_architecture)")/release/warren" "$release/stripped"
    mv "$release/stripped" "$release/warren"
    rm -rf "$release/source"
    exit
fi
# The package is in another folder in some releases.
features=$(grep -rlx --include=Cargo.toml 'name = "warren-features"' tests || true)
if [[ -n $features && -z $changed_patches ]]; then
    # The build shares the compiled dependencies. Cargo would confuse the two workspaces' own crates unless their profiles
    # differ, and this profile is also the quickest to compile.
    options=(-p warren-features --test unified)
    for crate in crates/* "${features%/*}"; do
        name=$(awk -F'"' '/^name/ { print $2; exit }' "$crate/Cargo.toml")
        options+=(--config "profile.dev.package.$name.opt-level=0" --config "profile.dev.package.$name.codegen-units=4")
    done
else
    # Other features or patches leave little to share, so everything is compiled unoptimized.
    export CARGO_TARGET_DIR=$release/source/target
    options=(--config profile.dev.opt-level=0 --config profile.dev.debug=false --config 'profile.dev.package."*".opt-level=0')
fi
CARGO_INCREMENTAL=0 cargo build --quiet --locked "${options[@]}" -p warren --bin warren
mv "${CARGO_TARGET_DIR:?}/debug/warren" "$release/warren"
rm -rf "$release/source"
