"""The migration driver of a multi-primary cluster."""

from matriarch.topology.pglogical.migration.all_writers import open_database

__all__ = ["open_database"]
