"""Backup and restore for each database engine."""
