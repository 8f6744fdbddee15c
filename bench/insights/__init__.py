"""Benchmarks of index advice, forecasts and the overhead of monitoring."""
