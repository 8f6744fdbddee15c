"""Decisions about backups: when they run, what they build on and when they expire."""
