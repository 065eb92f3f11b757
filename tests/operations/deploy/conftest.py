"""Containers of the image."""

import pytest
from kit import container as containers
from kit.certificates import Authority


@pytest.fixture(scope="package")
def image(binary, tmp_path_factory):
    if not containers.has_namespaces():
        pytest.skip("running the image needs root, to create namespaces")
    return containers.Image(binary, tmp_path_factory.mktemp("image"))


@pytest.fixture
def container(image, tmp_path_factory):
    """Creates containers, which are removed after the test. A failed test shows their logs."""
    made = []

    def create(**options):
        made.append(containers.Container(image, tmp_path_factory.mktemp("container"), **options))
        return made[-1]

    yield create
    for one in made:
        one.remove()
        print(one.log())


@pytest.fixture(scope="package")
def certificates(tmp_path_factory):
    """The paths of a CA, and of a certificate and key that serve both the broker and its clients."""
    authority = Authority(tmp_path_factory.mktemp("tls"))
    return authority.path, *authority.issue(
        "box", "/CN=box", "DNS:localhost,DNS:box,IP:127.0.0.1,IP:127.0.0.11"
    )
