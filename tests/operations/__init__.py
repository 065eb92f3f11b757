"""Installing, deploying, monitoring and upgrading."""
