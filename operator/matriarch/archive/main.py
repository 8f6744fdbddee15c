"""Entry point `python -m matriarch.archive.main`."""

from matriarch.backup.postgresql.wal_archive.main import main

if __name__ == "__main__":
    main()
