"""The DatabaseCluster reconciler."""
