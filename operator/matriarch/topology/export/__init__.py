"""The way from a multi-primary or sharded cluster back to an ordinary database."""
