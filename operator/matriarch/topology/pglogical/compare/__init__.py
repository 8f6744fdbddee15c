"""Compare the rows of the writers, and repair them. See docs/advanced/writers.md."""
