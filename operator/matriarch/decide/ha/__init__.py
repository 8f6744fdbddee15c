"""Decisions of the failover protocol: the Lease, elections, voters and fencing."""
