"""Statistics and findings of PostgreSQL."""
