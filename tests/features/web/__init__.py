"""The management UI in a browser."""
