"""Decisions about one instance: replica repair, disk space and client routing."""
