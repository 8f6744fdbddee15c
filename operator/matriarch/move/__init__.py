"""Copy the rows of a SQLite database into PostgreSQL. Start reading at `run.py`."""
