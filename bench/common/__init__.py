"""Parts that several benchmarks share: the write load, the clusters under test, and process measurements."""
