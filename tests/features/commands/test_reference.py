"""docs/reference/command-reference.md matches the binary's help."""

import difflib
from pathlib import Path

from features.commands import reference


def test_the_command_reference_is_up_to_date(binary, tmp_path, monkeypatch):
    # Neither the caller's environment nor the binary's file name may reach the page.
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("WARREN_NODE", "http://127.0.0.1:1")
    renamed = tmp_path / "renamed"
    renamed.symlink_to(Path(binary).resolve())
    documented = reference.PAGE.read_text(encoding="utf-8").splitlines()
    generated = reference.render(renamed).splitlines()
    differences = "\n".join(difflib.unified_diff(documented, generated, "page", "help", n=0, lineterm=""))
    assert not differences, (
        f"docs/reference/command-reference.md is out of date. "
        f"Run: python3 tests/features/commands/reference.py {binary}\n"
        f"{differences}"
    )
