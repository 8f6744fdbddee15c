"""PostgreSQL concepts and formats: LSNs, timelines, parameters, access rules and connection strings.

This package uses only the standard library, and is pure except for `volume_lock`.
"""
