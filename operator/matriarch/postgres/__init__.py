"""PostgreSQL concepts and formats: LSNs, timelines, parameters, access rules and connection strings.

This package is pure except for `volume_lock`.
"""
