"""Restore drills: restore a backup into a temporary server, check it and delete it."""
