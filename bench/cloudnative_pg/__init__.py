"""CloudNativePG as a peer in benchmarks, and as the source of a move."""
