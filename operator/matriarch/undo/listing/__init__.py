"""List the commits that may be a mistake. `run.list_transactions` is the entry point."""
