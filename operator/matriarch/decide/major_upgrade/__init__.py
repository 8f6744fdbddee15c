"""Decisions for major upgrades of PostgreSQL."""
