#!/usr/bin/env python3
"""notices.py TARGET GCC_VERSION DIRECTORY: writes the third-party notices and the SBOM of the binary.

The same commit and toolchain always produce the same files."""

import json
import os
import sys
import textwrap
from collections import defaultdict
from datetime import UTC, datetime
from pathlib import Path

from components import Component, InventoryError, inventory

RULE = "=" * 100


def notices(warren: Component, components: list[Component]) -> str:
    """Lists the components, and then each distinct licence text once."""
    lines = [f"Third-party software in Warren {warren.version}", ""]
    users: dict[str, list[str]] = defaultdict(list)
    texts: dict[str, str] = {}
    for component in components:
        if not component.is_third_party:
            continue
        lines.append(f"{component.reference}: {component.licence}")
        for text in component.texts:
            # Many copies of a licence differ only in their indentation.
            words = " ".join(text.split())
            texts.setdefault(words, text)
            if component.reference not in users[words]:
                users[words].append(component.reference)
    for words, text in texts.items():
        names = ", ".join(reference.replace(" ", "\0") for reference in users[words])
        heading = textwrap.fill(f"Applies to: {names}", len(RULE), break_on_hyphens=False)
        lines += ["", RULE, heading.replace("\0", " "), RULE, "", text]
    return "\n".join(lines) + "\n"


def sbom(warren: Component, components: list[Component], target: str) -> dict[str, object]:
    """Returns a CycloneDX document. It has no serial number, which would have to be random."""
    built = datetime.fromtimestamp(int(os.environ.get("SOURCE_DATE_EPOCH", "0")), UTC)
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": built.isoformat().replace("+00:00", "Z"),
            "component": entry(warren) | {"type": "application"},
            "properties": [{"name": "warren:target", "value": target}],
        },
        "components": [entry(component) for component in components],
        "dependencies": [
            {"ref": component.reference, "dependsOn": sorted(component.dependencies)}
            for component in (warren, *components)
        ],
    }


def entry(component: Component) -> dict[str, object]:
    """Returns a CycloneDX component without its empty fields."""
    fields: dict[str, object] = {
        "type": "library",
        "bom-ref": component.reference,
        "name": component.name,
        "version": component.version,
        "licenses": [{"expression": component.licence}],
        "purl": component.purl,
        "hashes": component.sha256 and [{"alg": "SHA-256", "content": component.sha256}],
    }
    return {name: value for name, value in fields.items() if value}


def main() -> None:
    """Writes both files, or neither."""
    target, gcc_version, directory = sys.argv[1:]
    try:
        warren, *components = inventory(target, gcc_version)
    except InventoryError as error:
        sys.exit(f"failed to write the third-party notices: {error}")
    Path(directory, "THIRD-PARTY-NOTICES.txt").write_text(notices(warren, components), encoding="utf-8")
    Path(directory, "sbom.cdx.json").write_text(json.dumps(sbom(warren, components, target), indent=2) + "\n")


if __name__ == "__main__":
    main()
