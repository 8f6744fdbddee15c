"""History tests: record client operations under injected faults, and check them for consistency anomalies.

`ops` defines the history, `clients` records it and `checks` verifies it (pure). `faults` and `piece` inject the faults,
and `__main__` drives a run. A piece is one history with a few rounds of faults.
"""
