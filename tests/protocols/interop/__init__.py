"""Third-party clients; see README.md."""
