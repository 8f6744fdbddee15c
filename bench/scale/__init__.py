"""The benchmark of one controller with many simulated clusters."""
