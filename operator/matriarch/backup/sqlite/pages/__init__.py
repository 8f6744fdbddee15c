"""Continuous backups of a SQLite file as changed pages. `decide/sqlite/pages.py` explains the terms."""
