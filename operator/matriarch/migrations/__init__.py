"""Schema migrations for PostgreSQL and SQLite: history, checks, deployment and rehearsal."""
