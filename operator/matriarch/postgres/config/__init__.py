"""Configuration files of PostgreSQL and PgBouncer, and validation of parameters. Pure."""
