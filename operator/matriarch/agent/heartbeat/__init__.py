"""Failure detection. The heartbeat is a separate process, so that a slow disk cannot delay it."""
