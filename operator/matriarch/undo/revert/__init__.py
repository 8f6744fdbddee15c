"""Compare the difference with the live rows, find the conflicts, and revert the rest."""
