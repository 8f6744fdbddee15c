"""Benchmarks of Matriarch, and comparisons with its peers."""
