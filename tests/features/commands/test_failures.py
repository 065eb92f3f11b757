"""A command that did not do its job fails, and names the object."""

import json
import re

import pytest
from kit import amqp
from kit.wait import eventually

QUEUE, EXCHANGE = "queue 'typo' in vhost '/' was not found", "exchange 'typo' in vhost '/' was not found"
USER, VHOST = "user 'typo' was not found", "vhost 'typo' was not found"
GROUP = "group 'typo' of queue 'full' in vhost '/' was not found"

FAILURES = [
    ("move full --to typo", 4, QUEUE),
    ("move spare --to typo", 4, QUEUE),
    ("move typo --to spare", 4, QUEUE),
    ("move full --to-exchange typo -o json", 4, EXCHANGE),
    ("move full --to-exchange amq.direct", 1, "exchange 'amq.direct'"),
    ("move full --to-origin", 1, "queue 'full'"),
    ("move full --to spare --position 999", 1, "queue 'full'"),
    ("move full --to spare --search typo", 1, "contains 'typo'"),
    ("browse typo", 4, QUEUE),
    ("browse full --delete 999", 4, "message 999 of queue 'full'"),
    ("groups resume full typo", 4, GROUP),
    ("groups purge full typo", 4, GROUP),
    ("groups limit full typo --clear", 4, GROUP),
    ("publish typo", 4, QUEUE),
    ("publish -e typo", 4, EXCHANGE),
    ("publish full -p typo", 4, "typo"),
    ("publish full --user guest:typo", 6, "login failed"),
    ("publish full --property typo=1", 2, "unknown property 'typo'"),
    ("publish full --property expiration=soon", 1, "expected an integer"),
    ("queues declare new --argument x-max-length=many", 1, "string"),
    ("queues declare new --argument x-max-length-bytes=1XB", 2, "not a size"),
    ("consume typo", 4, QUEUE),
    ("consume ''", 2, "<QUEUE>"),
    ("queues delete ''", 2, "<QUEUE>"),
    ("queues bind '' -e amq.direct", 2, "<NAME>"),
    ("exchanges declare ''", 2, "<EXCHANGE>"),
    ("purge full", 2, "warren queues purge"),
    ("queues -p typo", 4, VHOST),
    ("queues declare new -p typo", 4, VHOST),
    ("queues declare full", 1, "queue 'full'"),
    ("queues declare new --argument x-max-length=-1", 1, "x-max-length"),
    ("queues bind typo -e amq.direct", 4, QUEUE),
    ("queues bind full -e typo", 4, EXCHANGE),
    ("queues purge typo", 4, QUEUE),
    ("queues delete typo", 4, QUEUE),
    ("exchanges declare new --type typo", 1, "typo"),
    ("exchanges delete typo", 4, EXCHANGE),
    ("exchanges delete amq.direct", 6, "exchange 'amq.direct'"),
    ("users delete typo", 4, USER),
    ("users set typo --tags monitoring", 4, USER),
    ("users set guest", 2, "--tags"),
    ("vhosts delete typo", 4, VHOST),
    ("vhosts set /", 2, "--description"),
    ("permissions set typo", 4, USER),
    ("permissions set guest -p typo", 4, VHOST),
    ("permissions clear typo", 4, "user 'typo'"),
    ("topic-permissions set typo amq.topic", 4, USER),
    ("topic-permissions clear guest typo", 4, "exchange 'typo'"),
    ("limits set max-queues 1 -p typo", 4, VHOST),
    ("limits clear max-channels --of-user typo", 4, USER),
    ("policies delete typo", 4, "policy 'typo' in vhost '/'"),
    ("policies delete typo --operator", 4, "operator policy 'typo'"),
    ("""policies set p x '{"typo":1}'""", 1, "'typo'"),
    ("""policies set p x '{"max-length":"typo"}'""", 1, "'typo'"),
    ("parameters clear typo --global", 4, "global parameter 'typo'"),
    ("parameters clear typo --component shovel", 4, "shovel parameter 'typo'"),
    ("""parameters set p '{"uri":"typo://"}' --component federation-upstream""", 1, "typo"),
    ("definitions export -p typo", 4, VHOST),
    ("nodes drain typo", 4, "node 'typo'"),
]


@pytest.fixture
def queues(run):
    """The queue `full` has groups and one message, and `spare` is empty."""
    for line in (
        "queues declare full --argument x-group-by=header:tenant",
        "queues declare spare",
        "publish full -H tenant=acme -b text",
        "topic-permissions set guest unused",
    ):
        assert run(f"warren {line}").status == 0, line
    yield
    for line in ("queues delete full", "queues delete spare", "topic-permissions clear guest unused"):
        assert run(f"warren {line}").status == 0, line


def test_a_failure_has_an_exit_code_and_names_the_object(run, queues):
    wrong = []
    for line, status, text in FAILURES:
        done = run(f"warren {line}")
        if done.status != status or text not in done.err or re.search(r"/api/|<<|\{|not_found", done.err):
            wrong.append(f"{line}: {done}")
    assert not wrong, "\n".join(wrong)


def test_an_import_without_a_known_section_fails(run):
    done = run("warren definitions import -", stdin='{"queus": [{"name": "new", "vhost": "/"}]}')
    assert done.status == 2 and "no definitions found" in done.err


def test_an_import_reports_only_a_conflicting_queue(run, queues):
    document = {"queues": [{"name": name, "vhost": "/", "durable": True} for name in ("full", "spare")]}
    for scope in ("", " -p /"):
        done = run(f"warren definitions import -{scope}", stdin=json.dumps(document))
        assert done.status == 0 and "queue 'full'" in done.err and "spare" not in done.err, done


def test_a_port_without_the_api_gets_a_hint(run, node):
    assert "hint: check that --node" in run(f"warren status --node 127.0.0.1:{node.metrics_port}").err


def test_a_group_without_messages_is_paused_with_a_warning_and_resumed(run, queues):
    assert "group 'later'" in run("warren groups pause full later").err
    assert run("warren groups resume full later").status == 0


def test_a_move_of_nothing_succeeds_only_for_an_empty_queue(run, node, queues):
    assert run("warren move spare --to full").status == 0
    assert run("warren move full --to typo").out == "0 moved, 1 not accepted by any queue, 1 left\n"
    client = amqp.Client(*node.address).login()
    client.channel(1)
    assert eventually(lambda: client.get(1, "full"), "the message").body == b"text"
    done = run("warren move full --to spare")
    assert done.status == 1 and "unacknowledged" in done.err
    client.close()


def test_a_position_beyond_the_end_does_not_repeat_the_others(run, queues):
    assert run("warren publish full -H tenant=acme -b second").status == 0
    first = json.loads(run("warren browse full -o json").out)["messages"][0]["position"]
    done = run(f"warren move full --to spare --copy --position {first} --position {first + 999}")
    assert (done.status, done.out) == (1, "1 copied, 1 not ready or gone, 0 left\n")
