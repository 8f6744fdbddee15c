"""Metrics and insights of a PostgreSQL instance."""
