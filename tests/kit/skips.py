"""The skips that CI allows. Any other skip fails there, so that a missing dependency cannot hide tests."""

import os

ALLOWED_IN_CI = (
    # `./warren.sh qualify kubernetes` installs Kubernetes.
    "neither kustomize nor kubectl is installed",
    "helm template never looks into a cluster",
    "set WARREN_PICTURES=1",
    "this machine has no IPv6",
)


def fail_if_unlisted(report):
    """Turns the report of a skipped test or module into a failure."""
    if os.environ.get("CI") != "true" or not report.skipped or hasattr(report, "wasxfail"):
        return
    reason = report.longrepr[2]
    if not any(allowed in reason for allowed in ALLOWED_IN_CI):
        report.outcome = "failed"
        report.longrepr = f"{reason}\nCI allows only the skips in tests/kit/skips.py"
