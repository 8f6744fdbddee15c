"""Restore points, lost shards and recovery objectives of multi-primary and sharded clusters."""
