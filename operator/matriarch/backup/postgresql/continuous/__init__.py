"""Continuous backups of one PostgreSQL server, through its URL: the WAL archive, base backups and their recovery."""
