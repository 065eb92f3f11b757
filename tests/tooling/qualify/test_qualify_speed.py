"""The previous release's binary for the benchmarks, from a repository whose compiler is a script."""

import os
import shutil
import subprocess

from .__main__ import ROOT

COMPILE = """#!/usr/bin/env bash
. deploy/package/architectures.sh
echo compiled
install -D /bin/echo "$CARGO_TARGET_DIR/$(rust_target "$1")/release/warren"
"""


def test_the_release_is_built_once_by_its_own_packaging_script(tmp_path):
    def shell(line):
        variables = os.environ | {"WARREN_CACHE": str(tmp_path / "cache"), "GIT_CONFIG_GLOBAL": os.devnull}
        return subprocess.check_output(line, shell=True, cwd=tmp_path, env=variables, text=True)

    (scripts := tmp_path / "deploy/package").mkdir(parents=True)
    shutil.copy(ROOT / "deploy/package/architectures.sh", scripts)
    (scripts / "compile.sh").write_text(COMPILE)
    (scripts / "compile.sh").chmod(0o755)
    shell("git init -q && git add . && git -c user.name=test -c user.email=test@example.com commit -qm test")
    (scripts / "compile.sh").write_text("exit 1")
    build = f"{ROOT}/tests/operations/upgrade/release.sh HEAD --packaged"
    assert "compiled" in shell(build) and shell(build) == ""
    assert shell("cache/releases/HEAD-packaged/warren runs") == "runs\n"
    assert os.listdir(tmp_path / "cache/releases") == ["HEAD-packaged"]
