"""Logical backups, in plain and directory format."""
