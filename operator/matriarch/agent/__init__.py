"""The processes of a database Pod: the supervisor, the heartbeat and the agent."""
