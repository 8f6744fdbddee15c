"""The process that runs next to PgBouncer in a pooler Pod and pauses it whenever the primary changes."""
