"""Statistics and findings of SQLite."""
