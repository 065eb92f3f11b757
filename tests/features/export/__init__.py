"""The export and import of a queue."""
