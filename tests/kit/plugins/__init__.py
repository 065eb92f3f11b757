"""The pytest plugins of all suites. `tests/conftest.py` registers them."""
