"""Convert an ordinary database to multi-primary or sharded: what all engines share."""
