"""Restore of logical backups."""
