"""Authentication backends and permissions."""
