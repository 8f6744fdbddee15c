"""The parts of bench/backup.py, and the benchmarks of incremental backups, WAL archiving and undo."""
