"""Compare tables before and after a span of time. `revert/` then applies the difference."""
