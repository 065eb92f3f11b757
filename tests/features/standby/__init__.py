"""Replication to a standby cluster, and promotion."""
