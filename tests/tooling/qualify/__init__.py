"""Qualifies a commit for a release: see README.md."""
