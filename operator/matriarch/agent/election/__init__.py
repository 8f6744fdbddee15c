"""Leader election: candidates, voters, and updates of the cluster's Lease."""
