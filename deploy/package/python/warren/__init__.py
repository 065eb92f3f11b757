"""Locates the `warren` binary of this package, which is on the PATH only in an activated environment."""

import os
from importlib import metadata


def binary_path() -> str:
    """Returns the absolute path of the binary."""
    # After `pip install --target`, the recorded path is wrong, and the binary is beside the package.
    beside = os.path.join(os.path.dirname(os.path.dirname(__file__)), "bin", "warren")
    recorded = [str(file.locate()) for file in metadata.files("warren-broker") or [] if file.name == "warren"]
    for path in [beside, *recorded]:
        if os.path.isfile(path):
            return os.path.abspath(path)
    raise FileNotFoundError("the warren binary is missing; reinstall the package")
