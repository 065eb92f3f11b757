"""`warren browse` and `warren move`: what they ask of a small server, and what comes of it at a node."""

import http.server
import json
import threading

import pytest
from kit import amqp
from kit.wait import eventually

MESSAGES = [
    {
        "position": 7,
        "state": "ready",
        "exchange": "ev",
        "routing_key": "a.b",
        "redelivered": False,
        "properties": {"headers": {"try": 2}},
        "payload": "first\nline",
        "payload_encoding": "string",
        "payload_bytes": 10,
        "truncated": False,
    }
]


@pytest.fixture
def server():
    """Keeps what it is asked: (method, path, body)."""
    asked = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            asked.append((self.command, self.path, json.loads(body) if body else None))
            found = {"messages": MESSAGES, "next": 8, "searched": 1}
            # A move takes two requests, as of a long queue.
            is_first = body and "from" not in json.loads(body)
            moved = {"moved": 2, "left": 3, "next": 9, "until": 77} if is_first else {"moved": 1, "left": 1}
            said = json.dumps(moved if self.command == "POST" else found).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(said)))
            self.end_headers()
            self.wfile.write(said)

        do_GET = do_POST = do_DELETE = answer

        def log_message(self, *_):
            pass

    made = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=made.serve_forever, daemon=True).start()
    made.asked, made.url = asked, f"http://127.0.0.1:{made.server_port}"
    yield made
    made.shutdown()


def test_messages_are_shown_a_line_each(shell, server):
    done = shell(f"warren browse dead -p v --from 7 --count 1 --search 'a b' --node {server.url}")
    assert done.status == 0
    assert done.out == (
        "position\tstate\texchange\trouting key\tbytes\tpayload\n7\tready\tev\ta.b\t10\tfirst\ufffdline\n"
    )
    assert done.err == "more messages follow: continue with --from 8\n"
    assert server.asked == [("GET", "/api/warren/queues/v/dead/messages?count=1&from=7&search=a%20b", None)]


def test_messages_go_where_they_are_sent(shell, server):
    done = shell(f"warren move dead --to-origin --position 7 --node {server.url}")
    assert (done.status, done.out) == (0, "3 moved, 1 left\n")
    assert (
        shell(f"warren move dead --to work --copy --search x --node {server.url}").out == "3 copied, 1 left\n"
    )
    assert shell(f"warren browse dead --delete 7 --node {server.url}").status == 0
    path, rest = "/api/warren/queues/%2F/dead", {"from": 9, "until": 77}
    preview = "/api/warren/preview/queues/%2F/dead/move"
    back = {"to_origin": True, "positions": [7]}
    copied = {"to": {"exchange": "", "routing_key": "work"}, "copy": True, "search": "x"}
    assert server.asked == [
        ("POST", preview, back),
        *(("POST", f"{path}/move", body) for body in (back, back | rest)),
        ("POST", preview, copied),
        *(("POST", f"{path}/move", body) for body in (copied, copied | rest)),
        ("DELETE", f"{path}/messages/7", None),
    ]


def test_a_dead_letter_is_seen_and_goes_back_to_where_it_came_from(run, node):
    client = amqp.Client(*node.address).login()
    client.channel(1)
    dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "failed"}
    client.call(1, "queue.declare", queue="failed", durable=True)
    client.call(1, "queue.declare", queue="jobs", durable=True, arguments=dead)
    client.publish(1, "", "jobs", b"clean the attic")
    got = eventually(lambda: client.call(1, "basic.get", queue="jobs"), "the message")
    client.send(1, "basic.reject", delivery_tag=got.delivery_tag, requeue=False)
    eventually(lambda: "clean the attic" in run("warren browse failed").out, "the dead letter")

    peeked = run("rabbitmq-queues peek failed 1")
    assert peeked.status == 0 and "clean the attic" in peeked.out
    none = run("rabbitmq-queues peek failed 2")
    assert none.status == 69 and "does not have a message at that position" in none.err

    assert run("warren browse failed --search cellar").out.count("\n") == 1
    assert run("warren move failed --to-origin").out == "1 moved, 0 left\n"
    assert "clean the attic" in run("warren browse jobs").out
    assert run("warren move jobs --to failed --copy").out.startswith("1 copied, ")
    position = run("warren browse jobs").out.splitlines()[1].split("\t")[0]
    assert run(f"warren browse jobs --delete {position}").status == 0
    assert run("warren browse jobs").out.count("\n") == 1
    for queue in ("jobs", "failed"):
        client.call(1, "queue.delete", queue=queue)
    client.close()
