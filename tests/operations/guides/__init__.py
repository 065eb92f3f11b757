"""The guides of the manual, run in order on one cluster."""
