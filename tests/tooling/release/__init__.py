"""The release workflow and its script."""
