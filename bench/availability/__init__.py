"""The faults, runs and records of bench/failover.py, and the check for false failovers on a busy machine."""
