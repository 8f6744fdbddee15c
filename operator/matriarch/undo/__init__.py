"""Undo one committed transaction. `run.py` is the entry point, and docs/decisions/undo.md explains the design."""
