"""Queue history: entries, replay, undelete and erase."""
