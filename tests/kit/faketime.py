"""libfaketime, which gives a node a wrong clock."""

from pathlib import Path

# Debian, Fedora and Arch Linux install it in different folders.
PATTERNS = ("lib/*/faketime/libfaketimeMT.so.1", "lib*/faketime/libfaketimeMT.so.1")
LIBRARY = next((path for pattern in PATTERNS for path in Path("/usr").glob(pattern)), None)
