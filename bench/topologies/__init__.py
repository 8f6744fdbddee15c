"""Benchmarks of multi-primary and sharded clusters."""
