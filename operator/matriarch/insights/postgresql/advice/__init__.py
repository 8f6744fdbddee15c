"""Index advice. `run.py` shows the steps, from the planned statements to the indexes that are worth creating."""
