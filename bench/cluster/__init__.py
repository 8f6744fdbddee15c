"""Benchmarks of one cluster: creation, throughput, major upgrade and online import."""
