"""The Citus engine of sharded clusters. See docs/advanced/shards.md."""
