"""The guards for SQLite. A step holds the write lock, so they read a table only when a statement is about to use it."""
