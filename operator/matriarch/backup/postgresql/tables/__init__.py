"""Restore tables of a backup beside the live ones."""
