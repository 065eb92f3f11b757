"""A small file system that only one node sees, so that its free space is independent of other processes."""

import subprocess

import pytest

UNSHARE = ["unshare", "--map-root-user", "--mount"]


def use_private_disk(node, size_mib, subdirectory=""):
    """Call this before the node starts. The disk is empty again after a restart."""
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs a mount namespace")
    path = node.data_path / subdirectory
    path.mkdir(parents=True)
    script = f'mount -t tmpfs -o size={size_mib}m,mode=700 tmpfs "$0" && exec "$@"'
    node.wrapper = [*UNSHARE, "sh", "-c", script, str(path)]
