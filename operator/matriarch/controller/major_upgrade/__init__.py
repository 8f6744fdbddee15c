"""Upgrade a cluster in place when `spec.version` is raised."""
