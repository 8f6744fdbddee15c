"""What the agent does for the instance's volume: free space, WAL archiving and clean-up."""
