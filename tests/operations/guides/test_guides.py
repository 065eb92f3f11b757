"""The commands of the guides work in order on one cluster, and print what the guides show."""

import re
import shutil

import pytest
from kit import prometheus
from kit.container import has_namespaces

from .hosts import Lab
from .incidents import prepare
from .load import ADDRESSES, Load
from .pages import GROWTH, ORDER, PATHS, Reader, steps


def test_no_guide_is_left_out():
    on_hosts = {
        page for page, path in PATHS.items() if re.search(r"# On (each host|\w+\.example)", path.read_text())
    }
    troubleshooting = {page for page, path in PATHS.items() if path.parent.name == "troubleshooting"}
    assert on_hosts and on_hosts | troubleshooting <= {*ORDER, *GROWTH}


@pytest.fixture
def lab(binary, tmp_path):
    if not has_namespaces() or not shutil.which("dpkg"):
        pytest.skip("the guides' hosts need root and dpkg")
    if not shutil.which("restic") or not prometheus.find("prometheus"):
        pytest.skip("restic or Prometheus is missing: ./warren.sh test installs them")
    with Lab(binary, tmp_path) as lab:
        yield lab


def follow(lab, pages, after_each_step=lambda: None):
    reader = Reader(lab, patience_s=180)
    for step in (step for page in pages for step in steps(page)):
        prepare(lab, step)
        for status, output in reader.perform(step):
            assert step.accepts(status, output), f"{step}exited with {status}:\n{output}\n{lab.logs()}"
        after_each_step()


@pytest.mark.extended
@pytest.mark.limit(900)
def test_the_guides_work_in_order(lab):
    follow(lab, ORDER)


@pytest.mark.extended
@pytest.mark.slow
@pytest.mark.limit(900)
def test_one_node_grows_to_five_copies_and_back_under_load(lab):
    follow(lab, GROWTH[:1])
    load = Load(lab)
    try:
        load.expect_progress()
        follow(lab, GROWTH[1:], load.expect_progress)
        assert load.hosts == ADDRESSES.keys()
        load.verify()
    finally:
        load.stop()
    print(f"{len(load.history.confirmed)} messages were confirmed, and all of them delivered")
