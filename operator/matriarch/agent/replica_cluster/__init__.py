"""What the agent does in a replica cluster, which follows an external server or its WAL archive."""
