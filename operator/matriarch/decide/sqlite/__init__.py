"""Pure decisions about a DatabaseCluster with `engine: sqlite`."""
