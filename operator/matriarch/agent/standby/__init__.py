"""What the agent does on a standby: follow the primary, and repair replication when it fails."""
