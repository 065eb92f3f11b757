"""Every feature has a benchmark, or a reason why not."""

import re
from pathlib import Path

from .cases import GROUPS
from .coverage import MEASURED, UNMEASURED, statements

MATRIX = Path(__file__).parents[1] / "tests/feature-matrix.md"


def test_each_statement_of_the_feature_matrix_has_one_case_or_one_reason():
    matrix = re.findall(r"^\| ([A-Z]\d+[a-z]?) \|", MATRIX.read_text(), re.MULTILINE)
    listed = statements(" ".join([*MEASURED.values(), *UNMEASURED.values()]))
    assert len(matrix) > 300
    assert [one for one in matrix if one not in listed] == [], "add these to benches/coverage.py"
    assert sorted(listed) == sorted(matrix)


def test_the_cases_that_measure_them_exist():
    assert set(MEASURED) - {case.name for cases in GROUPS.values() for case in cases} == set()


def test_a_target_against_a_case_names_one_of_its_group():
    for cases in GROUPS.values():
        names = {None, "rabbitmq", "nats", *(case.name for case in cases)}
        assert {target.against for case in cases for target in case.targets} - names == set()
