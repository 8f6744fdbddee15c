"""Restore a database outside Kubernetes. The command and REST both call an engine's `choose`, and then its `apply`."""
