"""The list of accepted differences, its page, and the shrinker."""

from protocols.compare import accepted, page, part
from protocols.compare.accepted import Match
from protocols.compare.difference import ABSENT, Difference, diff
from protocols.compare.shrink import shrink


def test_the_compatibility_page_is_current():
    assert page.PATH.read_text() == page.render(), "run ./warren.sh qualify compare -- --docs"


def test_every_entry_has_a_reason_and_none_excuses_a_whole_case():
    for entry in accepted.everything():
        assert entry.reason, entry.text
        for match in entry.matches:
            in_any_case = Match(match.where, match.rabbitmq, match.warren, when=match.when)
            assert not in_any_case.accepts(Difference("anywhere", "one", "another")), entry.text


def test_only_the_files_of_parts_have_matches():
    for name in set(accepted.files()) - set(part.names()):
        assert not any(entry.matches for entry in accepted.of_part(name)), name


def test_missing_values_types_and_lengths_are_differences():
    assert list(diff({"a": [1, {"b": 2}], "c": [1]}, {"a": [True, {}], "c": [1, 1], "d": None})) == [
        Difference("a.0", 1, True),
        Difference("a.1.b", 2, ABSENT),
        Difference("c", [1], [1, 1]),
        Difference("d", ABSENT, None),
    ]


def test_the_shrinker_removes_and_simplifies_steps():
    def fails(steps):
        return 7 in steps and max(steps) >= 300

    assert shrink([*range(40), 320, *range(50, 70)], fails, lambda step: [step - 1]) == [7, 300]
