"""The replay fails if Warren's behaviour changes."""

import pytest
from kit.http import http
from protocols.compare import recording
from protocols.compare.amqp import run
from protocols.compare.brokers import running_warren
from protocols.compare.comparison import Comparison

# This case has an accepted difference, which must not excuse another one.
CASE = "known-quorum_byte_limit"


def test_a_planted_difference_fails_the_replay(binary, tmp_path, monkeypatch):
    clean, planted = Comparison("amqp"), Comparison("amqp")
    cases = {CASE: clean.part.fixed_cases()[CASE]}
    recorded = recording.load("amqp", cases)

    class DroppingRun(run.Run):
        def __init__(self, broker):
            super().__init__(broker)
            policy = {"pattern": "", "apply-to": "queues", "definition": {"max-length": 0}}
            assert http(broker, "PUT", f"/policies/{self.vhost}/planted", policy)[0] == 201

    with running_warren(binary, tmp_path) as warren:
        clean.replay(warren, cases, recorded)
        monkeypatch.setattr("protocols.compare.amqp.Run", DroppingRun)
        monkeypatch.setattr(run, "TIMEOUT_S", 1)
        planted.replay(warren, cases, recorded)
    assert clean.matched and not clean.unlisted
    found = [(one.where, one.rabbitmq, one.warren) for one in planted.unlisted]
    assert ("2 [quorum byte limit].ready in q1", 1, 0) in found


def test_a_changed_case_needs_a_new_recording():
    with pytest.raises(LookupError, match="--record"):
        recording.load("amqp", {CASE: []})
