"""deploy/release/release.py, with small artifacts and fakes of gh, skopeo and helm."""

import json
import os
import shutil
import subprocess
import sys
import tarfile

import pytest
import yaml
from kit.cluster import ROOT

TOKEN = "the-secret-token"
# Records its arguments and its input. It fails if its command line starts with $FAILS.
FAKE = """#!/bin/sh
line="${0##*/} $*"
echo "$line" >>calls
cat >"input-${0##*/}-$1"
case $line in
    "${FAILS:-nothing}"*) exit 1 ;;
    "gh api"*) printf '%s\\n' v0.9.0 $RELEASES ;;
esac
"""


class Checkout:
    """The files that the script reads, and the variables of a run in the repository Acme/Broker."""

    def __init__(self, root, version):
        self.root, self.version = root, version
        for folder in ("release", "docker", "helm"):
            shutil.copytree(ROOT / "deploy" / folder, root / "deploy" / folder)
        self.write("Cargo.toml", f'[workspace.package]\nversion = "{version}"\n')
        self.write("deploy/helm/warren/Chart.yaml", f"version: {version}\nappVersion: {version}\n")
        self.write("CHANGELOG.md", "# Changelog\n\n## 1.2.3\n")
        for tool in ("gh", "skopeo", "helm"):
            self.write(f"bin/{tool}", FAKE).chmod(0o755)
        self.write("calls", "")
        self.variables = {
            "PATH": f"{root}/bin:{os.defpath}",
            "GITHUB_REF_NAME": f"v{version}",
            "GITHUB_SERVER_URL": "https://github.com",
            "GITHUB_REPOSITORY": "Acme/Broker",
            "GITHUB_ACTOR": "ann",
            "GH_TOKEN": TOKEN,
        }

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def build(self, without="nothing"):
        """Writes what `./warren.sh package` writes on a machine of each architecture."""
        version = self.version
        for architecture, machine, cpu in (("amd64", "x86_64", "x64"), ("arm64", "aarch64", "arm64")):
            build = self.root / f"builds/build-{architecture}"
            for name in (
                f"warren-{version}-{machine}-linux.tar.gz",
                f"warren-{version}-{machine}-linux-debug.tar.gz",
                f"warren_{version}_{architecture}.deb",
                f"warren-{version}-1.{machine}.rpm",
                f"warren-{version}-oci.tar",
            ):
                self.write(build / name, f"{name} of {architecture}")
            binary = self.write(f"{architecture}/warren", architecture)
            image = build / f"warren-{version}-image.tar.gz"
            for command in (
                (ROOT / "deploy/package/wrap.py", binary, version, machine, "2.28", build),
                (ROOT / "deploy/docker/image.py", binary.parent, version, image, architecture),
            ):
                subprocess.run([sys.executable, *command], check=True, capture_output=True)
            assert (build / f"warren-{version}-linux-{cpu}.tgz").exists()
            for path in build.glob(without):
                path.unlink()
            subprocess.run("sha256sum warren* >SHA256SUMS", shell=True, cwd=build, check=True)
        return self

    def run(self, arguments, status=0, **variables):
        command = [sys.executable, "deploy/release/release.py", *arguments.split()]
        environment = self.variables | variables
        done = subprocess.run(
            command, cwd=self.root, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == status, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        assert TOKEN not in done.stdout + done.stderr
        return done.stderr

    def calls(self):
        return (self.root / "calls").read_text().splitlines()


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path, "1.2.3")


@pytest.fixture
def assembled(checkout):
    checkout.build().run("assemble builds dist")
    return checkout


@pytest.mark.parametrize("tag", ["v1.2.4", "1.2.3", "v1.2.3-rc.1", "v1.2.3$(id)"])
def test_a_tag_that_is_not_the_version_fails(checkout, tag):
    checkout.run("check")
    for step in ("check", "publish dist"):
        assert f"the tag {tag!r} does not match the version 1.2.3" in checkout.run(
            step, 1, GITHUB_REF_NAME=tag
        )


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        ("deploy/helm/warren/Chart.yaml", "version: 1.2.2\nappVersion: 1.2.3\n", ": version in Chart.yaml"),
        ("deploy/helm/warren/Chart.yaml", "version: 1.2.3\nappVersion: 1.2.2\n", "appVersion in Chart.yaml"),
        ("CHANGELOG.md", "## 1.2.3 (unreleased)\n", "CHANGELOG.md has no heading '## 1.2.3'"),
    ],
)
def test_a_file_that_disagrees_with_the_version_fails(checkout, name, text, error):
    checkout.write(name, text)
    assert error in checkout.run("check", 1)


def test_a_release_has_every_file_of_both_architectures_with_a_checksum(assembled):
    dist = assembled.root / "dist"
    verified = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=dist, text=True)
    assert verified.replace(": OK", "").split() == [
        "warren-1.2.3-1.aarch64.rpm",
        "warren-1.2.3-1.x86_64.rpm",
        "warren-1.2.3-aarch64-linux-debug.tar.gz",
        "warren-1.2.3-aarch64-linux.tar.gz",
        "warren-1.2.3-image-arm64.tar.gz",
        "warren-1.2.3-image.tar.gz",
        "warren-1.2.3-linux-arm64.tgz",
        "warren-1.2.3-linux-x64.tgz",
        "warren-1.2.3-oci.tar",
        "warren-1.2.3-x86_64-linux-debug.tar.gz",
        "warren-1.2.3-x86_64-linux.tar.gz",
        "warren-1.2.3.tgz",
        "warren_1.2.3_amd64.deb",
        "warren_1.2.3_arm64.deb",
        "warren_broker-1.2.3-py3-none-manylinux_2_28_aarch64.whl",
        "warren_broker-1.2.3-py3-none-manylinux_2_28_x86_64.whl",
    ]
    arm64 = assembled.root / "builds/build-arm64/warren-1.2.3-image.tar.gz"
    assert (dist / "warren-1.2.3-image-arm64.tar.gz").read_bytes() == arm64.read_bytes()
    with tarfile.open(dist / "warren-1.2.3-oci.tar") as image:
        (entry,) = json.load(image.extractfile("index.json"))["manifests"]
        index = json.load(image.extractfile("blobs/" + entry["digest"].replace(":", "/")))
    assert sorted(entry["platform"]["architecture"] for entry in index["manifests"]) == ["amd64", "arm64"]


def test_the_chart_differs_from_its_source_only_by_the_published_image(assembled):
    source = assembled.root / "deploy/helm"
    expected = {str(p.relative_to(source)): p.read_bytes() for p in source.rglob("*") if p.is_file()}
    with tarfile.open(assembled.root / "dist/warren-1.2.3.tgz") as chart:
        packed = {entry.name: chart.extractfile(entry).read() for entry in chart}
    values = yaml.safe_load(expected.pop("warren/values.yaml"))
    values["image"]["repository"] = "ghcr.io/acme/broker"
    assert yaml.safe_load(packed.pop("warren/values.yaml")) == values
    assert packed == expected


@pytest.mark.parametrize("skipped", ["*.aarch64.rpm", "*-image.tar.gz"])
def test_a_build_that_skipped_a_file_is_refused(checkout, skipped):
    error = checkout.build(without=skipped).run("assemble builds dist", 1)
    assert "has 0 files named" in error
    assert skipped.removeprefix("*") in error
    assert not (checkout.root / "dist").exists()


@pytest.mark.parametrize("name", ["warren_1.2.3_arm64.deb", "unlisted"])
def test_a_file_without_the_right_checksum_is_refused(assembled, name):
    for folder, step in (("builds/build-arm64", "assemble builds other"), ("dist", "publish dist")):
        assembled.write(f"{folder}/{name}", "changed")
        assert f"{folder}/SHA256SUMS does not match {name}" in assembled.run(step, 1)
    assert assembled.calls() == []


@pytest.mark.parametrize(
    ("host", "registry"), [("github.com", "ghcr.io"), ("git.example", "containers.git.example")]
)
def test_everything_is_published_to_the_repository_of_the_run(assembled, host, registry):
    assembled.run("publish dist", GITHUB_SERVER_URL=f"https://{host}")
    *pushes, release = assembled.calls()
    assert pushes == [
        f"gh api --hostname {host} --paginate repos/Acme/Broker/releases --jq .[].tag_name",
        f"skopeo login {registry} --username ann --password-stdin",
        f"helm registry login {registry} --username ann --password-stdin",
        f"skopeo copy --all oci-archive:dist/warren-1.2.3-oci.tar docker://{registry}/acme/broker:1.2.3",
        f"helm push dist/warren-1.2.3.tgz oci://{registry}/acme/broker/charts",
    ]
    options, files = release.split(" --notes-file - ")
    assert options == f"gh release create v1.2.3 --repo {host}/Acme/Broker --verify-tag --title Warren 1.2.3"
    assert sorted(files.split()) == sorted(f"dist/{name}" for name in os.listdir(assembled.root / "dist"))
    for login in ("skopeo-login", "helm-registry"):
        assert (assembled.root / f"input-{login}").read_text() == TOKEN
    assert f"docker pull {registry}/acme/broker:1.2.3\n" in (assembled.root / "input-gh-release").read_text()


def test_a_prerelease_is_marked_and_needs_no_heading_in_the_changelog(tmp_path):
    checkout = Checkout(tmp_path, "2.0.0-rc.1").build()
    checkout.run("assemble builds dist")
    checkout.run("publish dist")
    assert " --prerelease " in checkout.calls()[-1]


def test_an_existing_release_is_not_replaced(assembled):
    assert "the release v1.2.3 or its draft exists" in assembled.run("publish dist", 1, RELEASES="v1.2.3")
    assert len(assembled.calls()) == 1


def test_nothing_runs_after_a_step_that_fails(assembled):
    for step in ("gh api", "skopeo copy", "helm push", "gh release"):
        assert f"{step} exited with 1" in assembled.run("publish dist", 1, FAILS=step)
        assert assembled.calls()[-1].startswith(step)


def test_only_the_last_job_can_write_and_no_command_contains_an_expression():
    workflow = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())
    jobs = workflow["jobs"]
    assert workflow["permissions"] == {"contents": "read"}
    assert [name for name, job in jobs.items() if "permissions" in job] == ["publish"]
    assert jobs["publish"]["needs"] == ["test", "build"]
    commands = [step["run"] for job in jobs.values() for step in job.get("steps", []) if "run" in step]
    assert commands
    assert [command for command in commands if "${{" in command] == []
