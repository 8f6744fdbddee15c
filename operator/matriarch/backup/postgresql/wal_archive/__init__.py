"""Continuous WAL archiving: upload, fetch, verify and expire WAL files."""
