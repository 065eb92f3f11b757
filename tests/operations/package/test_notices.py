"""The build fails instead of shipping a component without its licence."""

import runpy

import pytest
from kit.cluster import ROOT

components = runpy.run_path(str(ROOT / "deploy/package/components.py"))


def crate(directory, licence, authors=()):
    manifest = directory / "Cargo.toml"
    package = dict(name="a", version="1.0.0", license=licence, authors=authors, manifest_path=manifest)
    return components["crate"](package | {"source": "registry"}, "")


@pytest.mark.parametrize("licence", [None, "BSD-3-Clause", "Apache-2.0 AND ISC", "MIT"])
def test_a_crate_without_a_licence_text_is_refused(tmp_path, licence):
    (tmp_path / "LICENSE").write_text("See the repository.")
    with pytest.raises(components["InventoryError"], match=r"crate a 1\.0\.0"):
        crate(tmp_path, licence)


def test_a_missing_standard_text_is_supplied(tmp_path):
    assert "Copyright (c) Ann\n" in crate(tmp_path, "MIT", ["Ann <ann@example.com>"]).texts[0]
    assert "Apache License" in crate(tmp_path, "MIT/Apache-2.0").texts[0]


def test_an_unknown_library_in_the_management_ui_is_refused(tmp_path):
    (tmp_path / "new").mkdir()
    with pytest.raises(components["InventoryError"], match="vendor/new"):
        components["web_libraries"](tmp_path)
