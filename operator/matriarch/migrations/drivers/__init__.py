"""One implementation of `Database` for each engine."""
