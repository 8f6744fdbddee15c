"""Import a live PostgreSQL database by logical replication. `engine.py` has the operations."""
