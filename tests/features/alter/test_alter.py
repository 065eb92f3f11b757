"""`warren queues alter` on a running queue."""

import pytest
from kit import amqp10, stomp
from kit.http import http
from kit.releases import small_cluster
from kit.wait import eventually

from .jobs import QUORUM, Jobs

LIMITED = {"x-max-length": 100}


def test_a_queue_keeps_its_consumers_deliveries_bindings_order_and_history(jobs, cluster):
    assert jobs.accepts({"x-history-ttl": 600_000, **LIMITED})
    producer, consumer = jobs.connect(), jobs.connect(cluster.nodes[1])
    producer.call(1, "queue.bind", queue="jobs", exchange="amq.fanout")
    producer.publish_confirmed(1, "amq.fanout", "", b"acked", b"held", b"first", priority=0)
    producer.get(1, "jobs", no_ack=True)
    consumer.call(1, "basic.qos", prefetch_count=1)
    consumer.consume(1, "jobs")
    [held] = consumer.deliveries(1)

    jobs.alter("--type", "quorum", "--unset", "x-max-length")
    producer.publish_confirmed(1, "amq.fanout", "", b"second", priority=9)
    consumer.send(1, "basic.reject", delivery_tag=held.delivery_tag, requeue=True)
    [held] = consumer.deliveries(1)
    assert (held.body, held.content.properties["headers"]["x-delivery-count"]) == (b"held", 1)

    jobs.alter("--type", "classic")
    producer.publish_confirmed(1, "amq.fanout", "", b"third", priority=9)
    consumer.send(1, "basic.reject", delivery_tag=held.delivery_tag, requeue=True)
    for body in b"held", b"first", b"second", b"third":
        [delivery] = consumer.deliveries(1)
        assert delivery.body == body and not delivery.content.properties.get("headers")
        consumer.send(1, "basic.ack", delivery_tag=delivery.delivery_tag)
    summary = f"/warren/queues/{jobs.vhost}/jobs/history/summary"
    eventually(lambda: jobs.request("GET", summary)[1]["messages"] == 5, "the history has every message")


def test_new_arguments_take_effect_and_listings_follow(jobs):
    def listed(query):
        return [
            queue["name"]
            for queue in jobs.request("GET", f"/warren/queues?vhost={jobs.vhost}&{query}")[1]["items"]
        ]

    assert jobs.accepts({})
    client = jobs.connect()
    client.declare(1, "failed", durable=True)
    client.publish_confirmed(1, "", "jobs", b"old", b"new")
    eventually(lambda: "jobs" in listed("type=classic"), "the queue is listed")
    dead_letters = ["--set", "x-dead-letter-exchange=", "--set", "x-dead-letter-routing-key=failed"]
    jobs.alter(*dead_letters, "--set", "x-max-length=1", "--type", "quorum", "--force")
    assert eventually(lambda: client.get_all(1, "failed"), "the excess is dead-lettered") == [b"old"]
    eventually(lambda: listed("type=quorum") == ["jobs"], "the queue is listed with its new type")
    assert listed("type=classic") == ["failed"]


def test_an_alteration_is_previewed_and_removes_messages_only_with_force(jobs):
    assert jobs.accepts({})
    client = jobs.connect()
    client.publish_confirmed(1, "", "jobs", b"old", b"older", b"new")
    shorten, loss = ("--set", "x-max-length=1"), "the length limit drops 2 messages"
    shown = jobs.alter(*shorten, "--dry-run")
    assert "max-length: none -> 1" in shown and loss in shown
    status, output = jobs.run(*shorten)
    assert status == 1 and loss in output and "--force" in output, output
    for query, status in ("", 409), ("?force=true&dry_run=true", 400):
        path = f"/warren/queues/{jobs.vhost}/jobs/alter{query}"
        assert jobs.request("POST", path, {"set": {"x-max-length": 1}})[0] == status
    assert (jobs.describe()["arguments"], client.ready(1, "jobs")) == ({}, 3)
    assert "max-length: none -> 3" in jobs.alter("--set", "x-max-length=3")
    assert loss in jobs.alter(*shorten, "--force")
    eventually(lambda: client.ready(1, "jobs") == 1, "the messages are dropped")


def test_explain_shows_an_old_declaration_and_its_last_use(jobs):
    def explain():
        return jobs.node.ask("queues", "explain", "jobs", "--vhost", jobs.vhost)[1]

    assert jobs.accepts(LIMITED) and "old declaration" not in explain()
    jobs.alter("--unset", "x-max-length")
    assert 'old declaration: classic {"x-max-length":100}, not used since 2' in explain()
    assert jobs.accepts(LIMITED)
    assert "old declarations are retired (1)" in jobs.alter("--finish", "--dry-run")
    eventually(lambda: "last used 2" in explain(), "the use is known")


def test_both_declarations_succeed_on_every_protocol_until_the_old_one_is_retired(jobs, cluster):
    def over_amqp(arguments):
        return jobs.accepts(arguments, cluster.nodes[1])

    def over_http(arguments):
        body = {"durable": True, "arguments": arguments}
        return http(cluster.nodes[2], "PUT", f"/queues/{jobs.vhost}/jobs", body)[0] == 204

    def over_stomp(arguments):
        client = stomp.Client.tcp(cluster.nodes[1].stomp_port).login(host=jobs.vhost)
        client.send("SUBSCRIBE", id="0", destination="/queue/jobs", receipt="r", **arguments)
        command = client.recv().command
        client.abort()
        return command == "RECEIPT"

    def over_amqp10(arguments):
        with amqp10.Connection(cluster.nodes[2].address) as connection:
            session = connection.login(vhost=jobs.vhost).session()
            return session.manage("PUT", "/queues/jobs", {"arguments": arguments})[0] == 200

    protocols = over_amqp, over_http, over_amqp10
    assert jobs.accepts(LIMITED)
    assert "still accepted: classic" in jobs.alter("--type", "quorum", "--unset", "x-max-length")
    # STOMP also uses a queue that does not match, so only the recorded use shows that it matched.
    assert jobs.last_uses() == [None] and over_stomp(LIMITED)
    eventually(lambda: all(jobs.last_uses()), "the use on another node is known")
    for declare in protocols:
        assert declare(LIMITED) and declare(QUORUM) and not declare({"x-max-length": 7}), declare
    assert jobs.describe()["arguments"] == QUORUM
    assert 'retired: classic {"x-max-length":100}, last used 2' in jobs.alter("--finish")
    for declare in protocols:
        assert [declare(LIMITED), declare(QUORUM)] == [False, True], declare
    assert "old_declarations" not in jobs.describe()


def test_uses_of_an_old_declaration_are_committed_in_batches(jobs, cluster):
    def log_length():
        [metadata] = [group for group in jobs.node.http("/api/warren/shards") if group["shard"] is None]
        return metadata["last_log"]

    assert jobs.accepts({})
    jobs.alter("--set", "x-max-length=100")
    assert jobs.accepts(LIMITED) and jobs.last_uses() == [None]
    client, before = jobs.connect(), log_length()
    for _ in range(200):
        client.declare(1, "jobs", durable=True)
    latest = jobs.last_uses()
    eventually(lambda: jobs.last_uses(cluster.nodes[1]) == latest, "another node has the last use")
    assert 0 < log_length() - before < 50


def test_a_converted_queue_serves_classic_clients_until_their_declaration_is_retired(jobs):
    assert jobs.accepts({})
    jobs.alter("--type", "quorum")
    jobs.connect().consume(1, "jobs", exclusive=True)
    second = jobs.connect()
    second.send(1, "basic.consume", queue="jobs")
    second.expect("channel.close", reply_code=403)
    for code, close in (406, "channel.close"), (540, "connection.close"):
        client = jobs.connect()
        client.send(1, "queue.delete", queue="jobs", if_unused=True)
        client.expect(close, reply_code=code)
        jobs.alter("--finish")


@pytest.mark.parametrize(("arguments", "kind"), [({"x-max-priority": 9}, "quorum"), (QUORUM, "classic")])
def test_a_backlog_with_priorities_prevents_a_conversion(jobs, arguments, kind):
    assert jobs.accepts(arguments)
    client = jobs.connect()
    for priority in 1, 9:
        client.publish_confirmed(1, "", "jobs", b"%d" % priority, priority=priority)
    status, output = jobs.run("--type", kind)
    assert status == 1 and "priorities" in output, output
    assert client.get_all(1, "jobs") == [b"9", b"1"]
    eventually(lambda: jobs.describe()["messages"] == 0, "the queue is empty")
    jobs.alter("--type", kind)
    assert jobs.describe()["arguments"] == {"x-queue-type": kind} and jobs.accepts(arguments)


def test_bad_requests_name_their_cause(jobs):
    assert jobs.run("--finish")[0] == 4
    assert jobs.accepts({})
    assert jobs.run()[0] == 2
    for body, cause in [
        ({}, "nothing to alter"),
        ({"durable": False}, "cannot be altered"),
        ({"sett": {}}, "unknown field 'sett'"),
        ({"unset": "x-max-length"}, "must be a list"),
        ({"type": "stream"}, "to or from a stream"),
        ({"type": "quorum", "set": {"x-queue-type": "classic"}}, "contradicts"),
        ({"set": {"x-message-ttl": "soon"}}, "expected integer"),
    ]:
        status, error = jobs.request("POST", f"/warren/queues/{jobs.vhost}/jobs/alter", body)
        assert status == 400 and cause in error["reason"], error
    assert jobs.describe()["arguments"] == {} and jobs.last_uses() == []


def test_an_alteration_needs_the_permissions_of_the_new_declaration_and_is_audited(jobs):
    user, path = jobs.vhost, f"/warren/queues/{jobs.vhost}/jobs/alter"

    def alter(configure, write, read, **arguments):
        patterns = {"configure": configure, "write": write, "read": read}
        assert jobs.request("PUT", f"/permissions/{jobs.vhost}/{user}", patterns)[0] < 300
        return jobs.request("POST", path, {"set": arguments}, user=f"{user}:secret")[0]

    assert jobs.accepts({})
    jobs.request("PUT", f"/users/{user}", {"password": "secret", "tags": "management"})
    forwarding = {"x-dead-letter-exchange": "failed"}
    assert alter("", ".*", ".*", **LIMITED) == 401
    assert [alter("jobs", "", "jobs", **forwarding), alter("jobs", "failed", "", **forwarding)] == [401, 401]
    assert alter("jobs", "failed", "jobs", **forwarding) == 200
    assert alter("jobs", "", "", **LIMITED) == 401
    assert jobs.describe()["arguments"] == forwarding

    def audited():
        return [
            line for line in jobs.node.log_path.read_text().splitlines() if path in line and "changed" in line
        ]

    [line] = eventually(audited, "the alteration is logged")
    assert "warren::audit" in line and "x-dead-letter-exchange" in line and user in line.replace(path, "")


def test_relaxed_checks_let_a_classic_client_declare_a_quorum_queue(binary, tmp_path, jobs):
    existing = {**QUORUM, **LIMITED, "x-delivery-limit": 5}
    assert jobs.accepts(existing) and not jobs.accepts(LIMITED)
    relaxed = small_cluster(binary, tmp_path, 1)
    relaxed.nodes[0].variables["WARREN_RELAXED_CHECKS_ON_REDECLARATION"] = "true"
    with relaxed:
        jobs = Jobs(relaxed.nodes[0], "relaxed").create()
        assert jobs.accepts(existing) and jobs.accepts(LIMITED)
        assert not jobs.accepts({**QUORUM, **LIMITED})
        assert jobs.request("PUT", "/queues/relaxed/jobs", {"durable": True, "arguments": LIMITED})[0] == 204
        status, error = jobs.request("PUT", "/queues/relaxed/jobs", {"durable": True})
        assert status == 400 and "'x-max-length'" in error["reason"]
        assert jobs.describe()["arguments"] == existing
        jobs.close()
