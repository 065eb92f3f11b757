"""A healthy period and one graceful rolling restart, and what each application saw of them."""

import pytest
from kit import checker

from . import clients, health
from .brokers import Warren
from .incidents import Application, details, table
from .scenario import Scenario

pytestmark = pytest.mark.limit(600)

# The kinds of incident that the stopped node's clients have on RabbitMQ 4.3.6, apart from those that it has
# only because a classic queue stops with its node. The README has the counts. Celery lost no job there, but
# it does not use confirms, so on any broker it can lose a job that crosses `connection.close`.
ON_RABBITMQ = {
    "celery": {"error", "disconnect", "lost", "duplicate", "flag"},
    "symfony": {"exit", "disconnect", "failed", "lost", "duplicate", "flag"},
    "nestjs": {"error", "disconnect", "failed"},
    "aio-pika": {"error", "disconnect", "failed", "duplicate", "flag"},
}
# For each restart. A node that discards publishes until its 10 s timeout for `close-ok` loses 100.
LOST_MAX = 40
# `python -m protocols.applications --healthy` watches for longer.
HEALTHY_S = 10


def assert_none(found):
    assert not found, "\n".join([f"found {len(found)}:", *map(str, found[:20])])


@pytest.fixture(scope="module")
def observed(binary, tmp_path_factory):
    if tool := clients.missing_tool():
        pytest.skip(f"{tool} is missing: `./warren.sh test --all` installs it")
    directory = tmp_path_factory.mktemp("applications")
    with Warren(binary, directory) as broker, Scenario(broker, directory) as scenario:
        scenario.start()
        reported = health.watch(broker.nodes, directory, HEALTHY_S)
        result = scenario.restart_nodes()
    (directory / "incidents.log").write_text(details(result))
    print(f"{table(result)}\nlogs: {directory}")
    return reported, result


@pytest.fixture(scope="module")
def run(observed):
    return observed[1]


@pytest.fixture(scope="module", params=clients.APPLICATIONS)
def ledger(request, run):
    return Application(run, request.param)


def test_healthy_applications_raise_no_problem_and_no_alert(observed):
    reported, _ = observed
    assert (reported.problems, reported.alerts) == ({}, set())


def test_every_node_exits_cleanly_and_starts_again(run):
    assert [(one.node, one.exit_status) for one in run.restarts] == [("n1", 0), ("n2", 0), ("n3", 0)]
    assert all(len(set(one.process_ids)) == 2 for one in run.restarts)


def test_haproxy_sends_refused_connections_to_another_node(run):
    assert_none([one for one in run.connections if one.is_refused])


def test_each_restart_has_busy_clients_on_the_node_and_on_another(run, ledger):
    for restart in run.restarts:
        stopped = ledger.stopped_clients(restart)
        connected = {
            one.client
            for one in ledger.connections
            if one.opened < restart.began and one.closed > restart.exited and one.node != restart.node
        }
        for names in stopped, connected - stopped:
            assert sorted(ledger.clients[name].role for name in names) == ["publisher", "worker"], restart
        for client in ledger.clients.values():
            times = [event.time for event in client.events("sent", "done")]
            assert any(restart.settled < time < restart.began for time in times), client.name
            assert any(restart.exited < time < restart.recovered for time in times), client.name
        assert ledger.held(restart), restart
    assert any(restart.leaders[ledger.application] == restart.node for restart in run.restarts)


def test_every_delivered_job_was_published(ledger):
    assert_none(ledger.jobs_that_break(checker.invented))


def test_clients_of_other_nodes_see_no_error_loss_or_duplicate(ledger):
    assert_none([one for one in ledger.incidents if one.node is None and one.kind != "false flag"])


def test_only_jobs_that_a_stopped_worker_held_are_flagged(ledger):
    assert_none([one for one in ledger.incidents if one.kind == "false flag"])


def test_clients_of_the_stopped_node_see_only_the_kinds_of_incident_that_they_see_on_rabbitmq(ledger):
    assert_none(
        [one for one in ledger.incidents if one.node and one.kind not in ON_RABBITMQ[ledger.application]]
    )


def test_a_publisher_loses_only_a_few_consecutive_jobs_when_its_node_stops(run, ledger):
    for restart in run.restarts:
        lost = [one.subject for one in ledger.incidents if one.kind == "lost" and one.node == restart.node]
        if not lost:
            continue
        assert len(lost) <= LOST_MAX
        assert all(
            ledger.is_published_during(restart, job) and job not in ledger.held(restart) for job in lost
        ), lost
        assert ledger.sent[lost[0]][0].time > restart.began, lost
        assert lost == [job for job in ledger.jobs if lost[0] <= job <= lost[-1] and job not in ledger.failed]
