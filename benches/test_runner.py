"""The runner's order of runs, its saved results and its tables, with cases that start no broker."""

from dataclasses import replace
from pathlib import Path

import pytest

from .brokers.broker import Contender, InvalidRunError, checked
from .brokers.pool import Pool
from .case import ALL, AMQP, CPU, Case, Target
from .cases import GROUPS
from .report import table
from .runner import Plan, Results, run_cases

WARREN, OLD = Contender("warren", "new", Path("new"), "@1"), Contender("warren", "old", Path("old"), "@2")
RABBITMQ, NATS = Contender("rabbitmq", "RabbitMQ"), Contender("nats", "NATS")


def scripted(name="case", targets=(), brokers=AMQP, **rates):
    """A case with these rates for each contender's runs."""

    def measure(run):
        rate = rates[run.contender.name][run.number]
        return rate if isinstance(rate, dict) else {"rate": rate}

    return Case(name, "", measure, brokers, runs=len(rates["new"]), targets=targets)


def run(cases, contenders=(WARREN, RABBITMQ), directory=None):
    """The failures, and the cells of the table's rows."""
    plan = Plan(list(contenders))
    results = Results(plan, directory)
    failures = run_cases(cases, plan, Pool(None), results)
    lines = table(cases, plan, results).splitlines()
    return failures, [[cell.strip() for cell in line[1:-1].split("|")] for line in lines if "---" not in line]


def test_a_cell_is_a_median_and_a_ratio_compares_the_runs_of_one_round():
    # The ratio of the medians would be 4: the machine was slow for both in the second round.
    case = scripted(new=[2000, 1000, 4000], RabbitMQ=[1000, 200, 500], NATS=[1000, 500, 2000], brokers=ALL)
    assert run([case], [WARREN, RABBITMQ, NATS])[1] == [
        ["Case", "Figure", "new", "RabbitMQ", "NATS", "new / RabbitMQ", "new / NATS", "Target"],
        ["`case`", "rate", "2,000 ±75%", "500 ±80%", "1,000 ±75%", "5 (2 to 8)", "2 (2 to 2)", ""],
    ]


def test_a_later_build_is_compared_with_the_first_and_judged():
    case = scripted(old=[100], new=[90], targets=[Target("rate", at_least=95)])
    assert run([case], [OLD, WARREN])[1][1] == [
        "`case`",
        "rate",
        "100",
        "90",
        "0.9",
        "at least 95: **missed** with 90",
    ]


def test_contenders_take_turns_going_first_and_skip_the_cases_of_other_brokers():
    order = []
    run(
        [Case("case", "", lambda run: order.append(run.contender.name) or {}, AMQP)], [WARREN, RABBITMQ, NATS]
    )
    assert order == ["new", "RabbitMQ", "RabbitMQ", "new", "new", "RabbitMQ"]


@pytest.mark.parametrize(
    ("figures", "expected"),
    [
        ({"rate": 300, "share": 0.1}, "met"),
        ({"rate": 299, "share": 0.89}, "**missed** with 2.99"),
        ({"rate": 299, "share": 0.9}, "met by the share"),
    ],
)
def test_a_target_against_a_broker_may_have_an_alternative(figures, expected):
    target = Target("rate", at_least=3, against="rabbitmq", alternative=Target("share", at_least=0.9))
    _, rows = run([scripted(new=[figures], RabbitMQ=[100], targets=[target])])
    assert rows[1][-1] == f"at least 3 times RabbitMQ: {expected}"


def test_a_target_is_not_met_without_its_baseline():
    targets = [Target("rate", at_most=1.5, against="base"), Target("rate", at_least=1, against="rabbitmq")]
    cases = [scripted("base", new=[10]), scripted("deep", new=[16], targets=targets)]
    missed, unknown = run(cases, [WARREN])[1][2][-1].split("; ")
    assert missed == "at most 1.5 times `base`: **missed** with 1.6"
    assert unknown == "at least 1 times RabbitMQ: not measured"
    assert run(cases[1:], [WARREN])[1][1][-1].startswith("at most 1.5 times `base`: not measured")


def test_a_failed_round_has_no_figures_and_only_it_is_repeated(tmp_path):
    made, is_broken = [], True

    def measure(run):
        made.append((run.number, run.contender.name))
        if is_broken and made[-1] == (1, "new"):
            raise InvalidRunError("3 messages were lost")
        return {"rate": 10 * (run.number + 1)}

    cases = [Case("lossy", "", measure, AMQP, runs=2), scripted("next", new=[1], RabbitMQ=[1])]
    failures, rows = run(cases, directory=tmp_path)
    assert failures == ["lossy failed: 3 messages were lost"]
    assert [row[:4] for row in rows[1:]] == [["`lossy`", "rate", "10", "10"], ["`next`", "rate", "1", "1"]]
    made, is_broken = [], False
    assert run(cases, directory=tmp_path)[0] == []
    assert made == [(1, "RabbitMQ"), (1, "new")]
    run(cases, [Contender("warren", "new", Path("new"), "@rebuilt"), RABBITMQ], tmp_path)
    assert len(made) == 6


@pytest.mark.parametrize("change", [{"lost": 1}, {"ending": "stalled"}, {"counts": {"out_of_order": 2}}])
def test_a_run_with_a_loss_a_stall_or_a_wrong_order_is_invalid(change):
    report = checked({"ending": "complete", "lost": 0, "counts": {"out_of_order": 0}})
    with pytest.raises(InvalidRunError):
        checked(report | change)


def test_every_case_has_a_name_of_its_own():
    names = [case.name for cases in GROUPS.values() for case in cases]
    assert len(names) == len(set(names))


def test_an_operation_has_a_line_for_each_broker_with_both_sizes():
    def costs(usual, tenfold):
        return {f"get: {CPU}": usual, "get: growth": tenfold / usual, f"get at 10x: {CPU}": tenfold}

    targets = [Target("get: growth", at_most=2), Target(f"put: {CPU}", at_most=3, relative_to=f"get: {CPU}")]
    case = scripted(new=[costs(10, 50) | {f"put: {CPU}": 40}], RabbitMQ=[costs(20, 25)], targets=targets)
    assert run([replace(case, size=100)])[1][1:] == [
        ["`case`", "get", "new", "10 → 50", "5", "", "", "", "", "growth: at most 2: **missed** with 5"],
        ["", "", "RabbitMQ", "20 → 25", "1.25", "", "", "", "0.5 → 2", ""],
        ["", "put", "new", "40", *[""] * 5, f"{CPU}: at most 3 times that of 'get': **missed** with 4"],
    ]
