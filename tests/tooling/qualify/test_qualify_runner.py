"""The runner, with shell commands as parts, in a repository of its own."""

import os
import platform
import subprocess
import sys

import pytest

from . import __main__ as command_line
from . import parts
from .parts import Command, Part
from .runner import Refused, Runner
from .verdict import Status, judge

NAME = f"warren-1.2.3-{platform.machine()}-linux"
BUILD = (
    f"mkdir -p dist/{NAME}/bin && cd dist && cat ../../source > {NAME}/bin/warren"
    f" && tar czf {NAME}.tar.gz {NAME} && touch warren_1.2.3_amd64.deb warren_1.2.3_arm64.deb"
)


class Repository:
    """Each part appends its name to a file, and then runs its script, which a test can replace."""

    def __init__(self, directory, monkeypatch, capsys):
        self.directory, self.root = directory, directory / "clone"
        self.monkeypatch, self.capsys = monkeypatch, capsys
        self.root.mkdir()
        (self.root / "Cargo.toml").write_text('[workspace.package]\nversion = "1.2.3"\n')
        (self.root / ".gitignore").write_text("/dist/\n")
        self.shell("git init -q && git add .")
        self.commit()
        self.script(source="first build", package=BUILD, binary="", plain="", extra="")

        def part(name, **options):
            return Part(name, (Command(f"echo {name} >> ../ran; sh ../{name}"),), **options)

        table = [part("package", uses_package=False), part("binary"), part("plain", uses_package=False)]
        monkeypatch.setattr(parts, "ALL", [*table, part("extra", on_request=True)])
        monkeypatch.setattr(command_line, "ROOT", self.root)
        monkeypatch.setenv("WARREN_CACHE", str(directory / "cache"))
        monkeypatch.setenv("PREVIOUS_RELEASE", "one")

    def shell(self, line):
        environment = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull}
        subprocess.run(line, shell=True, cwd=self.root, env=environment, check=True)

    def commit(self):
        self.shell("git -c user.name=test -c user.email=test@example.com commit -qm test --allow-empty")

    def head(self):
        return subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=self.root, text=True)[:8]

    def script(self, **scripts):
        for name, text in scripts.items():
            (self.directory / name).write_text(text)

    def qualify(self, *arguments):
        """The exit status, and the parts that ran."""
        self.script(ran="")
        self.monkeypatch.setattr(sys, "argv", ["qualify", *arguments])
        status = command_line.main()
        self.output = " ".join(self.capsys.readouterr().out.split())
        return status, (self.directory / "ran").read_text().split()


@pytest.fixture
def repository(tmp_path, monkeypatch, capsys):
    return Repository(tmp_path, monkeypatch, capsys)


@pytest.mark.parametrize(
    ("exit_status", "output", "expected"),
    [
        (0, "3 passed, 8 deselected in 1.0s", Status.PASSED),
        (0, "test_a_skipped_offset PASSED\n1 passed in 1.0s", Status.PASSED),
        (1, "3 passed, 1 failed, 1 skipped in 1.0s", Status.FAILED),
        (0, "", Status.FAILED),
        (0, "==== 3 passed, 1 skipped in 61.02s (0:01:01) ====", Status.SKIPPED),
        (0, "SKIPPED [1] tests/a.py:3: needs root\n3 passed", Status.SKIPPED),
        (0, "SKIPPED: needs root", Status.SKIPPED),
        (0, "upgrade              SKIPPED  set WARREN_OLD_BIN\n3 passed", Status.SKIPPED),
        (0, "skipped arm64: qemu-aarch64 is missing\n3 passed", Status.SKIPPED),
        (77, "3 passed\nneeds root", Status.SKIPPED),
    ],
)
def test_a_command_passes_only_if_its_tests_ran_and_none_was_skipped(exit_status, output, expected):
    assert judge(exit_status, output, parts.PYTEST_PASSED)[0] is expected


def test_a_rerun_repeats_only_the_parts_that_did_not_pass(repository):
    repository.script(binary="echo broken; exit 3")
    assert repository.qualify() == (1, ["package", "binary", "plain"])
    assert "exit status 3: broken" in repository.output and "NOT QUALIFIED: binary" in repository.output
    repository.script(binary="")
    assert repository.qualify() == (0, ["binary"])
    assert repository.output.endswith("runs only on request qualified")
    assert repository.qualify() == (0, [])


def test_after_a_fix_only_the_named_parts_run_again_and_the_table_names_each_commit(repository):
    assert repository.qualify()[0] == 0
    before = repository.head()
    repository.commit()
    assert repository.qualify("--status") == (1, [])
    assert repository.output.endswith("NOT QUALIFIED: package")
    repository.script(source="fixed build", binary='grep -q "fixed build" "$WARREN_BIN"')
    assert repository.qualify("binary") == (0, ["package", "binary"])
    assert f"binary passed 0.0 min {repository.head()} plain" in repository.output
    assert f"plain passed 0.0 min {before} commits since then: 1" in repository.output
    assert repository.qualify("binary") == (0, [])
    assert repository.qualify("--all") == (0, ["plain"])


def test_a_failure_replaces_an_earlier_pass(repository):
    assert repository.qualify()[0] == 0
    before = repository.head()
    repository.commit()
    repository.script(plain="exit 3")
    assert repository.qualify("plain") == (1, ["plain"])
    assert f"plain FAILED 0.0 min {before} exit status 3" in repository.output
    assert repository.qualify() == (1, ["package", "plain"])


def test_a_pass_counts_neither_for_another_branch_nor_for_the_next_release(repository, monkeypatch):
    repository.commit()
    assert repository.qualify()[0] == 0
    repository.shell("git checkout -q HEAD~")
    assert repository.qualify("--status") == (1, [])
    assert "which is not an ancestor" in repository.output
    repository.shell("git checkout -q -")
    assert repository.qualify("--status") == (0, [])
    monkeypatch.setenv("PREVIOUS_RELEASE", "two")
    assert repository.qualify("--status") == (1, [])


def test_the_parts_without_a_package_run_first_and_include_the_operators_faults():
    first = parts.ALL[: parts.ALL.index(parts.PACKAGE)]
    assert not any(part.uses_package for part in first)
    lines = " ".join(command.line for part in first for command in part.commands)
    assert [word for word in ("fuzz", "simulation", "--careless", "--restless") if word not in lines] == []


def test_a_skipped_part_is_not_a_pass(repository):
    repository.script(plain="echo starting; echo needs root; exit 77")
    assert repository.qualify()[0] == 1
    assert "plain SKIPPED 0.0 min needs root" in repository.output
    assert repository.qualify() == (1, ["plain"])


def test_a_later_command_does_not_hide_a_skip(repository):
    parts.ALL.append(Part("two", (Command("exit 77"), Command("true")), uses_package=False))
    assert repository.qualify("two")[0] == 1


def test_selected_parts_build_the_packages_only_if_they_need_them(repository):
    assert repository.qualify("plain") == (0, ["plain"])
    assert repository.output.endswith("NOT QUALIFIED: package, binary")
    assert repository.qualify("binary") == (0, ["package", "binary"])


def test_a_requested_part_that_failed_keeps_the_commit_from_qualifying(repository):
    repository.script(extra="false")
    assert repository.qualify("extra") == (1, ["package", "extra"])
    assert repository.qualify() == (1, ["binary", "plain"])


def test_parts_get_the_packaged_binary_and_not_the_callers(repository, monkeypatch):
    monkeypatch.setenv("WARREN_BIN", "/bin/true")
    repository.script(
        binary='grep -q "first build" "$WARREN_BIN" && test -x "$WARREN_BIN" && test -f "$WARREN_DEB"',
        plain='test -z "$WARREN_BIN"',
    )
    assert repository.qualify()[0] == 0


def test_without_packages_their_parts_are_skipped(repository):
    repository.script(package="true")
    assert repository.qualify() == (1, ["package", "plain"])
    assert "failed to copy the packages" in repository.output and "binary SKIPPED" in repository.output


def test_a_dirty_tree_is_refused_before_and_after_a_part(repository):
    repository.script(plain="touch new")
    with pytest.raises(Refused, match="uncommitted"):
        repository.qualify()
    with pytest.raises(Refused, match="uncommitted"):
        repository.qualify("--status")
    repository.shell("rm new")
    repository.script(plain="")
    assert repository.qualify() == (0, ["plain"])


def test_different_parts_may_run_at_once_but_not_beside_a_new_package(repository):
    assert repository.qualify("package") == (0, ["package"])
    runner = Runner(repository.root, repository.directory / "cache/qualify/after-one", parts.ALL)
    package, binary, _plain, _extra = parts.ALL
    with runner._lock(binary):
        assert repository.qualify("extra") == (0, ["extra"])
        with pytest.raises(Refused, match="in the way of binary"):
            repository.qualify("binary")
        with pytest.raises(Refused, match="in the way of package"), runner._lock(package):
            pass
