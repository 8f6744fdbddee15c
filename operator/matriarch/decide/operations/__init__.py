"""Which operation holds a cluster, and which ones wait for it."""
