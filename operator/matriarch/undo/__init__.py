"""List recent commits, and undo one of them or a span of time. Start at `run.py` and docs/decisions/undo.md."""
