"""The suites that test the broker from outside; see README.md."""
