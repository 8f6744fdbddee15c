"""A SQLite cluster against a real API server: its objects, its status, its volume and its deletion."""
