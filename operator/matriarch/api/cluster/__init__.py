"""The DatabaseCluster resource."""
