#!/usr/bin/env python3
"""documents.py SOURCE ROOT: copies the binary's licence, notices and SBOM into an image from rootfs.sh.

It adds the image's Debian packages to the notices and the SBOM."""

import json
import sys
from email.message import Message
from email.parser import HeaderParser
from pathlib import Path
from urllib.parse import quote

RULE = "=" * 100


def packages(root: Path) -> list[Message]:
    """Returns the control fields of the image's packages."""
    paths = sorted((root / "var/lib/dpkg/status.d").iterdir())
    return [HeaderParser().parsestr(path.read_text(encoding="utf-8")) for path in paths]


def notice(root: Path, package: Message) -> str:
    """Returns a package's copyright file, with the names under which Debian publishes its source."""
    name = package["Package"]
    sources = ", ".join(filter(None, [package["Source"] or name, package["Built-Using"]]))
    heading = f"Applies to: {name} {package['Version']}\nDebian source packages: {sources}"
    text = (root / "usr/share/doc" / name / "copyright").read_text(encoding="utf-8", errors="replace")
    return f"\n{RULE}\n{heading}\n{RULE}\n\n{text}"


def component(package: Message, distribution: str) -> dict[str, object]:
    """Returns a CycloneDX component. Debian's copyright files have no SPDX expression."""
    name, version = package["Package"], package["Version"]
    return {
        "type": "library",
        "bom-ref": f"{name} {version}",
        "name": name,
        "version": version,
        "licenses": [{"license": {"name": f"See /usr/share/doc/{name}/copyright"}}],
        "purl": f"pkg:deb/{distribution}/{name}@{quote(version, safe=':')}?arch={package['Architecture']}",
    }


def main() -> None:
    """Writes the three files."""
    source, root = Path(sys.argv[1]), Path(sys.argv[2])
    installed = packages(root)
    notices = (source / "THIRD-PARTY-NOTICES.txt").read_text(encoding="utf-8")
    notices += "".join(notice(root, package) for package in installed)
    sbom = json.loads((source / "sbom.cdx.json").read_text())
    for package in installed:
        distribution = "ubuntu" if "ubuntu" in package["Maintainer"].lower() else "debian"
        sbom["components"].append(component(package, distribution))
        sbom["dependencies"][0]["dependsOn"].append(sbom["components"][-1]["bom-ref"])
    target = root / "usr/share/doc/warren"
    target.mkdir(parents=True, exist_ok=True)
    (target / "copyright").write_bytes((source / "LICENSE").read_bytes())
    (target / "THIRD-PARTY-NOTICES.txt").write_text(notices, encoding="utf-8")
    (target / "sbom.cdx.json").write_text(json.dumps(sbom, indent=2) + "\n")


if __name__ == "__main__":
    main()
