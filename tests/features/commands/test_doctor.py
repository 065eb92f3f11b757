"""The text output and the exit code of `warren doctor`. `test_problems.py` covers the remedies."""

from kit import amqp
from kit import cluster as clusters
from kit.certificates import Authority
from kit.wait import eventually


def test_who_is_asked_in_vain_is_told_why(run, node):
    for options, words in [
        ("--user guest:wrong", "user name or password"),
        (f"--node http://127.0.0.1:{node.amqp_port}", "the HTTP API does not respond"),
        (f"--node http://127.0.0.1:{clusters.free_port()}", "The node is unreachable"),
    ]:
        place = "" if "--node" in options else f"--node http://127.0.0.1:{node.http_port} "
        done = run(f"warren doctor {place}{options}")
        assert done.status == 1 and words in done.out, (options, done)


def test_a_node_short_of_everything_is_named(shell, binary, tmp_path):
    tmp_path.mkdir(exist_ok=True)
    certificate, key = Authority(tmp_path).issue("node", "/CN=localhost")
    port = clusters.free_port()
    made = clusters.Cluster(binary, tmp_path, size=1)
    (node,) = made.nodes
    node.files_max = 4096
    node.options = [
        *("--disk-free-limit", "1000000GB", "--memory-high-watermark", "1MB"),
        *("--https-listen", f"127.0.0.1:{port}", "--tls-cert", str(certificate), "--tls-key", str(key)),
    ]
    with made:
        client = amqp.Client(*node.address).login()
        client.channel(1)
        client.publish(1, "", "nosuch", b"x")

        def diagnose():
            done = shell("warren doctor", node)
            words = (
                "Memory alarm",
                "Disk alarm",
                "blocked by an alarm",
                "Certificates expire soon",
                "n1 (4096)",
            )
            return done.status == 1 and all(word in done.out for word in words)

        eventually(diagnose, "alarms, a blocked connection, a certificate and the limit of files are named")
        assert shell("rabbitmq-diagnostics -q check_local_alarms", node).err == (
            "Free disk space alarm on node n1\nMemory alarm on node n1\n"
        )
        assert shell("rabbitmq-diagnostics check_alarms", node).status == 69


def test_nodes_that_are_missing_are_named_and_then_the_majority(shell, binary, tmp_path):
    with clusters.Cluster(binary, tmp_path) as made:
        first, second, third = made.nodes
        assert shell("rabbitmqctl await_online_nodes 3", first).status == 0
        third.kill()
        eventually(
            lambda: "down or unreachable: n3" in shell("warren doctor", first).out,
            "a lost node is named",
        )
        assert ["n3", "down"] in [line.split()[:2] for line in shell("warren top", first).out.splitlines()]
        critical = shell("rabbitmq-diagnostics check_if_node_is_quorum_critical", first)
        assert critical.status == 69 and "will become unavailable if node n1 stops" in critical.err
        second.kill()
        eventually(
            lambda: "is not serving clients" in shell("warren doctor --timeout 5", first).out,
            "the loss of the majority is named",
        )
        eventually(
            lambda: shell("rabbitmq-diagnostics check_running", first).status == 69,
            "the health check says no",
        )
