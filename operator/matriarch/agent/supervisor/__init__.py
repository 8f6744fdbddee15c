"""PID 1 of a database Pod. It starts the other processes and kills them when the fencing deadline passes."""
