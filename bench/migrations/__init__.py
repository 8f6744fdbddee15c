"""The benchmark of a rehearsal, and the database and migration history that bench/sqlite.py uses."""
