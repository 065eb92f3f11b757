"""Stream offsets and filters."""

import time

import pytest
from kit.amqp10 import message
from kit.amqp10_codec import Described, Symbol, Timestamp, ULong

from .checks import assert_usable, bodies, fails


def offset(value):
    return {"offset": Described("rabbitmq:stream-offset-spec", value)}


def sql(text):
    return {"sql-filter": Described(0x120, text)}


def properties(**fields):
    return {"p": Described(0x173, {Symbol(key.replace("_", "-")): value for key, value in fields.items()})}


def application(**fields):
    return {"a": Described("amqp:application-properties-filter", fields)}


@pytest.fixture
def stream(declare):
    return declare("stream")


@pytest.fixture
def matching(stream):
    """Stores six messages; returns a function that lists the numbers of those that pass a filter set."""
    subjects = ["apple", "avocado", "banana", "a_b", "apricot", "&p:x"]
    for n, subject in enumerate(subjects):
        values = {"n": n * 2, "even": n % 2 == 0} | ({"colour": "red"} if n < 2 else {})
        stream.store(
            message(b"%d" % n, subject=subject, priority=n, group_id=f"g{n % 2}", application=values)
        )

    def read(filters):
        link = stream.receiver(terminus={"filter": offset("first") | filters})
        assert link.attached.source.filter.keys() == {"offset", *filters}
        return [int(body) for body in bodies(link.drain())]

    return read


def test_a_stream_is_read_from_the_first_offset(stream):
    """Statement 25."""
    sent = stream.fill(5)
    for _ in range(2):
        link = stream.receiver(10, terminus={"filter": offset("first")})
        deliveries = [link.receive().settle() for _ in sent]
        assert bodies(deliveries) == sent
        assert [one.message.annotations["x-stream-offset"] for one in deliveries] == [0, 1, 2, 3, 4]


def test_an_offset_selects_the_start(stream):
    sent = stream.fill(4)
    stream.store(message(b"last"))
    past = Timestamp(int(time.time() - 600) * 1000)
    for value, expected in (ULong(2), b"2"), (3, b"3"), ("last", b"last"), ("10m", sent[0]), (past, sent[0]):
        assert stream.receiver(1, terminus={"filter": offset(value)}).take(1) == [expected], value


@pytest.mark.parametrize("filters", [None, offset("next")])
def test_a_stream_starts_at_the_next_message_by_default(stream, filters):
    stream.fill(2)
    link = stream.receiver(terminus={"filter": filters})
    assert link.drain() == []
    link.flow(1)
    stream.store(message(b"new"))
    assert link.take(1) == [b"new"]


def test_an_unreadable_offset_is_refused(stream):
    with fails("detach", "precondition-failed"):
        stream.receiver(terminus={"filter": offset("sometime")})


def test_a_stream_ignores_outcomes_and_follows_credit(stream):
    sent = stream.fill(3)
    link = stream.receiver(2, terminus={"filter": offset("first")})
    link.receive().settle("released")
    link.receive().settle("rejected")
    link.expect_no_delivery()
    assert bodies(link.drain()) == sent[2:]


def test_filter_values_select_messages(stream):
    # RabbitMQ filters whole chunks, so each message gets its own.
    for value in "a", "b", None, "c":
        annotations = {"x-stream-filter-value": value} if value else None
        stream.store(message((value or "none").encode(), annotations=annotations))
    unfiltered = {"u": Described("rabbitmq:stream-match-unfiltered", True)}
    for value, more, expected in ("a", {}, b"a"), (["b", "c"], {}, b"b c"), ("c", unfiltered, b"none c"):
        filters = offset("first") | {"f": Described("rabbitmq:stream-filter", value)} | more
        assert bodies(stream.receiver(terminus={"filter": filters}).drain()) == expected.split()


def test_an_sql_filter_delivers_only_matches(matching):
    """Statement 26."""
    assert matching(sql("properties.subject LIKE 'a%' AND n > 3")) == [3, 4]


def test_sql_operators(matching):
    for text, expected in {
        "n = 4 OR n >= 10": [2, 5],
        "n <> 0 AND n != 2 AND n <= 6": [2, 3],
        "(n + 2) * 3 / 2 - 1 = 8": [2],
        "n % 4 = 2 AND NOT n < 6": [3, 5],
        "even = TRUE AND n > 0.5": [2, 4],
        "properties.subject LIKE 'a!_%' ESCAPE '!'": [3],
        "properties.subject LIKE '_pple'": [0],
        "properties.subject IN ('banana', 'apple')": [0, 2],
        "properties.group_id = 'g1' AND header.priority > 1": [3, 5],
        "colour IS NULL": [2, 3, 4, 5],
        "colour IS NOT NULL AND UTC() > 0": [0, 1],
        "NOT colour = 'blue'": [0, 1],
        "colour = 'blue' OR n = 10": [5],
        "n = 'text'": [],
    }.items():
        assert matching(sql(text)) == expected, text


def test_property_filters(matching):
    for filters, expected in [
        (properties(subject="banana"), [2]),
        (properties(subject="&p:ap"), [0, 4]),
        (properties(subject="&s:o"), [1]),
        (properties(subject="&&p:x"), [5]),
        (properties(subject="&p:a", group_id="g1"), [1, 3]),
        (application(colour="red", even=True), [0]),
        (application(n=6), [3]),
        (properties(group_id="g0") | application(colour="&p:r"), [0]),
    ]:
        assert matching(filters) == expected, filters


@pytest.mark.warren_only("RabbitMQ drops the SQL filter")
def test_sql_and_property_filters_can_be_combined(matching):
    assert matching(sql("n > 0") | application(even=True)) == [2, 4]


def test_filtered_out_messages_use_no_credit(stream):
    stream.store(*(message(b"%d" % n, application={"n": n}) for n in range(600)))
    link = stream.receiver(2, terminus={"filter": offset("first") | sql("n % 250 = 249")})
    assert link.take(2) == [b"249", b"499"]


@pytest.mark.warren_only("RabbitMQ drops or ignores the filter")
class TestRefusedFilters:
    @pytest.mark.parametrize(
        "filters",
        [
            sql("n >"),
            sql("a = '" + "x" * 4096 + "'"),
            sql(" OR ".join(["n = 1"] * 60)),
            properties(unknown="x"),
            application(),
            application(**{f"k{number}": 1 for number in range(17)}),
        ],
        ids=["syntax", "length", "tokens", "unknown field", "no fields", "17 fields"],
    )
    def test_an_invalid_filter_is_refused(self, session, stream, filters):
        with fails("detach", "invalid-field"):
            stream.receiver(terminus={"filter": filters})
        assert_usable(session)

    def test_queues_refuse_message_filters(self, declare, kind):
        queue = declare(kind)
        selector = {"jms-selector": Described("apache.org:selector-filter:string", "n = 1")}
        for filters in sql("n = 1"), properties(subject="a"), application(n=1), selector:
            with fails("detach", "not-implemented"):
                queue.receiver(terminus={"filter": filters})
