"""Copy the rows of a SQLite database into PostgreSQL."""
