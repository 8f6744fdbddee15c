"""Statistics, history and findings about a database, for both engines."""
