"""A configuration that the previous release accepts keeps its listeners."""

import itertools
import subprocess
import tomllib

import pytest
from kit.certificates import Authority


@pytest.fixture
def tls_files(tmp_path):
    authority = Authority(tmp_path)
    paths = authority.path, *authority.issue("node", "/CN=node", "DNS:localhost")
    return dict(zip(("cacertfile", "certfile", "keyfile"), map(str, paths), strict=True))


@pytest.fixture
def assert_same_listeners(binary, previous_release, tmp_path):
    def listeners(program, variables):
        command = [program, "server", "--check-config", "--config", tmp_path / "rabbitmq.conf"]
        environment = variables | {"WARREN_DATA_DIR": str(tmp_path / "data")}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        settings = tomllib.loads(done.stdout)
        # With this machine's Erlang cookie, the cluster port now also accepts IPv6.
        settings.pop("cluster_listen", None)
        return done.returncode, {key: value for key, value in settings.items() if key.endswith("_listen")}

    def check(lines, variables):
        (tmp_path / "rabbitmq.conf").write_text("\n".join(lines) + "\n")
        assert listeners(binary, variables) == listeners(previous_release, variables), lines

    return check


def test_every_combination_of_management_listeners(assert_same_listeners, tls_files):
    tls = "\n".join(f"management.ssl.{option} = {path}" for option, path in tls_files.items())
    for lines in itertools.product(
        ["", "management.tcp.compress = true", "management.tcp.port = 8080"],
        ["", tls, f"{tls}\nmanagement.ssl.port = 8443"],
        ["", "management.listener.ssl = true"],
        ["management.listener.ip = 127.0.0.1", "management.listener.port = 9000"],
    ):
        assert_same_listeners(lines, {})


@pytest.mark.parametrize("prefix", ["RABBITMQ_SSL_", "RABBITMQ_MANAGEMENT_SSL_"])
def test_ignored_tls_variables(assert_same_listeners, tls_files, prefix):
    variables = {prefix + option.upper(): path for option, path in tls_files.items()}
    assert_same_listeners([], variables | {"WARREN_IGNORE_RABBITMQ_KEYS": ",".join(variables)})
