"""Guarantees when nodes are killed, paused, restarted or added."""
