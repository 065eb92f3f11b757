"""A long run of every feature under faults: see README.md."""
