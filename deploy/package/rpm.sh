#!/usr/bin/env bash
# rpm.sh TREE VERSION MACHINE FILE: packs the files from tree.sh as an RPM.
set -euo pipefail
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
tree=$(realpath "$1") version=$2 machine=$3 file=$4

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# A tilde sorts a prerelease before its release.
rpmbuild -bb --target "$machine-linux" --define "_topdir $work" --define "_tmppath $work" --define "_dbpath $work/db" \
    --define "_sourcedir $here" --define "tree $tree" --define "warren_version ${version/-/\~}" \
    "$here/warren.spec" >"$work/log" 2>&1 || { cat "$work/log" >&2 && exit 1; }
mv "$work"/RPMS/*/warren-*.rpm "$file"
