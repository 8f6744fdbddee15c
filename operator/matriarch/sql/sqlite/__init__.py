"""Open and check SQLite files."""
