"""The help of `warren server`, and the units of its sizes."""

import re


def test_the_short_help_fits_on_a_screen_and_the_long_help_has_every_setting(shell):
    short = shell("warren server -h").out
    assert len(short.splitlines()) <= 24 and max(map(len, short.splitlines())) <= 80, short
    assert "--seeds" in short
    keys = re.findall(r"^(\w+) = ", shell("warren server --check-config").out, re.MULTILINE)
    flags = re.findall(r"--([\w-]+) \[?<", shell("warren server --help").out)
    assert keys and {key.replace("_", "-") for key in keys} <= set(flags)


def test_every_size_accepts_a_unit(shell):
    flags = re.findall(r"--([\w-]+) <(?:\w+\|)?(?:BYTES|SIZE)>", shell("warren server --help").out)
    assert "max-message-size-bytes" in flags
    sizes = {flag: 2048 if flag == "cache-bytes" else 16 for flag in flags}
    options = " ".join(f"--{flag} {size}KiB" for flag, size in sizes.items())
    done = shell(f"warren server --check-config {options}")
    assert done.status == 0, done.err
    for flag, size in sizes.items():
        assert re.search(rf'^{flag.replace("-", "_")} = "?{size * 1024}\b', done.out, re.MULTILINE), flag
    refused = shell("warren server --check-config --frame-max-bytes 1GiB --channel-max 1k")
    assert "out of range" in refused.err and "not a non-negative integer" in refused.err
