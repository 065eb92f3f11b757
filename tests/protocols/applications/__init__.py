"""Applications with default settings, behind HAProxy, during a rolling restart."""
