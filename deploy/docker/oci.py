#!/usr/bin/env python3
"""oci.py FILE IMAGE...: combines archives from image.py into one multi-architecture OCI image archive."""

import gzip
import hashlib
import io
import json
import os
import sys
import tarfile
from pathlib import Path

MEDIA_TYPE = "application/vnd.oci.image"
INDEX, MANIFEST = f"{MEDIA_TYPE}.index.v1+json", f"{MEDIA_TYPE}.manifest.v1+json"
CONFIG, LAYER = f"{MEDIA_TYPE}.config.v1+json", f"{MEDIA_TYPE}.layer.v1.tar+gzip"

Descriptor = dict[str, object]


class Layout:
    """The files of an OCI image layout."""

    def __init__(self) -> None:
        self.files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def add(self, media_type: str, content: bytes) -> Descriptor:
        """Stores a blob, and returns its descriptor."""
        digest = hashlib.sha256(content).hexdigest()
        self.files[f"blobs/sha256/{digest}"] = content
        return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(content)}

    def write(self, target: Path, modified: int) -> None:
        """Writes the layout as a tar archive."""
        with tarfile.open(target, "w") as archive:
            for path, content in sorted(self.files.items()):
                entry = tarfile.TarInfo(path)
                entry.size, entry.mtime = len(content), modified
                archive.addfile(entry, io.BytesIO(content))


def document(media_type: str, **fields: object) -> bytes:
    """Encodes a manifest or an index."""
    return json.dumps({"schemaVersion": 2, "mediaType": media_type, **fields}).encode()


def read_archive(path: str) -> dict[str, bytes]:
    """Returns the files in a tar archive, by name."""
    with tarfile.open(path) as archive:
        return {entry.name: file.read() for entry in archive if (file := archive.extractfile(entry))}


def main() -> None:
    """Writes the archive."""
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    target, layout = Path(sys.argv[1]), Layout()
    manifests: dict[str, Descriptor] = {}
    names = set()
    for path in sys.argv[2:]:
        files = read_archive(path)
        (image,) = json.loads(files["manifest.json"])
        config = files[image["Config"]]
        platform = {key: json.loads(config)[key] for key in ("architecture", "os")}
        if platform["architecture"] in manifests:
            sys.exit(f"{path} is a second image for {platform['architecture']}")
        layers = [layout.add(LAYER, gzip.compress(files[layer], 6, mtime=0)) for layer in image["Layers"]]
        manifest = document(MANIFEST, config=layout.add(CONFIG, config), layers=layers)
        manifests[platform["architecture"]] = layout.add(MANIFEST, manifest) | {"platform": platform}
        names.add(image["RepoTags"][0])
    if len(names) > 1:
        sys.exit(f"the images have different versions: {', '.join(sorted(names))}")

    # Tools treat each entry of index.json as a separate image, so the platforms go into a nested index.
    index = layout.add(INDEX, document(INDEX, manifests=list(manifests.values())))
    name = names.pop()
    index["annotations"] = {
        "io.containerd.image.name": f"docker.io/library/{name}",
        "org.opencontainers.image.ref.name": name.partition(":")[2],
    }
    layout.files["index.json"] = document(INDEX, manifests=[index])
    layout.write(target, int(os.environ.get("SOURCE_DATE_EPOCH", "0")))
    print(f"{target}: {', '.join(manifests)}")


if __name__ == "__main__":
    main()
