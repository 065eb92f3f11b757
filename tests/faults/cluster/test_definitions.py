"""`--definitions`: a file of definitions that is taken over at a start,
and once more when it is another one."""

import base64
import json
import subprocess
import urllib.request

import pytest
from kit import amqp
from kit import cluster as clusters
from kit.http import http
from kit.wait import eventually


def written(path, **lists):
    path.write_text(json.dumps(lists))
    return path


@pytest.fixture
def made(binary, tmp_path):
    """Three nodes that are all told of the same file."""
    cluster = clusters.Cluster(binary, tmp_path)
    file = tmp_path / "definitions.json"
    for node in cluster.nodes:
        node.options = ["--definitions", str(file)]
    yield cluster, file
    cluster.destroy()


QUEUES = [
    {"name": name, "vhost": "/", "durable": True, "arguments": {"x-max-length": 5}} for name in ("a", "b")
]


@pytest.mark.limit(300)
def test_they_are_taken_over_when_the_cluster_forms_and_when_the_file_is_another(made):
    cluster, file = made
    users = [{"name": "ann", "password": "secret", "tags": "administrator"}]
    written(file, users=users, queues=QUEUES[:1])
    cluster.start()
    node = cluster.nodes[0]
    eventually(lambda: http(node, "GET", "/queues/%2F/a")[0] == 200, "the queue of the definitions")
    eventually(lambda: http(node, "GET", "/whoami", user="ann:secret")[0] == 200, "their user")
    eventually(
        lambda: http(node, "GET", "/global-parameters/internal_definitions_hash")[0] == 200, "they are marked"
    )
    # What is deleted does not come back while the file is the same.
    assert http(node, "DELETE", "/queues/%2F/a")[0] == 204
    log = cluster.nodes[1].log_path
    cluster.nodes[1].stop()
    cluster.nodes[1].start()
    cluster.nodes[1].wait_ready()
    eventually(lambda: "definitions are unchanged" in log.read_text(), "the node has looked")
    assert http(node, "GET", "/queues/%2F/a")[0] == 404
    written(file, queues=QUEUES[1:])
    cluster.nodes[2].stop()
    cluster.nodes[2].start()
    eventually(lambda: http(node, "GET", "/queues/%2F/b")[0] == 200, "the queue of the new file")
    assert http(node, "GET", "/queues/%2F/a")[0] == 404


def test_what_cannot_be_is_said_and_the_cluster_serves(binary, tmp_path):
    file = written(tmp_path / "bad.json", queues=[{"name": "q", "vhost": "nowhere"}])
    cluster = clusters.Cluster(binary, tmp_path, size=1)
    cluster.nodes[0].options = ["--definitions", str(file)]
    with cluster:
        log = cluster.nodes[0].log_path
        eventually(lambda: "failed to import definitions" in log.read_text(), "the refusal")
        assert "queues: virtual host 'nowhere' does not exist" in log.read_text()
        assert http(cluster.nodes[0], "PUT", "/queues/%2F/other", {})[0] == 201


ENCODINGS = {
    "utf-8-sig": lambda text: text.encode("utf-8-sig"),
    "utf-16-le": lambda text: b"\xff\xfe" + text.encode("utf-16-le"),
    "utf-16-be": lambda text: b"\xfe\xff" + text.encode("utf-16-be"),
}


def test_files_are_read_as_editors_and_shells_of_windows_save_them(binary, tmp_path):
    """On the command line, at a start and over HTTP; with them the configuration and the password."""

    def saved(name, encoding, text):
        file = tmp_path / name
        file.write_bytes(ENCODINGS[encoding](text.replace("\n", "\r\n")))
        return file

    def document(queue):
        queue = {"name": queue, "vhost": "/", "durable": True, "arguments": {"x-message-ttl": 60000.0}}
        return json.dumps({"queues": [queue]}, indent=1, ensure_ascii=False)

    cluster = clusters.Cluster(binary, tmp_path, size=1)
    node = cluster.nodes[0]
    config = saved("warren.toml", "utf-16-le", 'announced_version = "3.13.7"\n# für Kunden\n')
    definitions = saved("start.json", "utf-16-be", document("größe"))
    node.options = ["--config", str(config), "--definitions", str(definitions)]
    with cluster:
        eventually(
            lambda: http(node, "GET", "/queues/%2F/gr%C3%B6%C3%9Fe")[0] == 200, "the queue of the start"
        )
        assert amqp.Client(*node.address).start().server_properties["version"] == "3.13.7"
        warren = [binary, "--node", f"http://127.0.0.1:{node.http_port}"]
        for encoding, encoded in ENCODINGS.items():
            file = saved(f"{encoding}.json", encoding, document(encoding))
            subprocess.run([warren[0], "definitions", "import", file, *warren[1:]], check=True, timeout=60)
            assert http(node, "GET", f"/queues/%2F/{encoding}")[1]["arguments"] == {"x-message-ttl": 60000}
            password = saved(f"{encoding}.txt", encoding, "pässword\n")
            added = [
                warren[0],
                "users",
                "add",
                encoding,
                "--password-file",
                password,
                "--tags",
                "management",
                *warren[1:],
            ]
            subprocess.run(added, check=True, timeout=60)
            assert http(node, "GET", "/whoami", user=f"{encoding}:pässword")[0] == 200
            request = urllib.request.Request(
                f"http://127.0.0.1:{node.http_port}/api/definitions", method="POST"
            )
            request.add_header("Authorization", "Basic " + base64.b64encode(b"guest:guest").decode())
            urllib.request.urlopen(request, encoded(document(f"http-{encoding}")), timeout=60).close()
            assert http(node, "GET", f"/queues/%2F/http-{encoding}")[0] == 200


@pytest.mark.parametrize("text", [None, "{", "[]"])
def test_what_is_no_file_of_definitions_starts_nothing(binary, tmp_path, text):
    file = tmp_path / "none.json"
    if text is not None:
        file.write_text(text)
    command = [binary, "server", "--data-dir", tmp_path / "data", "--definitions", file]
    for listener in ("amqp", "cluster", "http", "metrics"):
        command += [f"--{listener}-listen", f"127.0.0.1:{clusters.free_port()}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 1
    assert f"failed to import definitions from {file}" in done.stdout + done.stderr
