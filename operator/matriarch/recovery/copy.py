"""Entry point `python -m matriarch.recovery.copy`."""

from matriarch.backup.postgresql.recovery.replica_bootstrap import main

if __name__ == "__main__":
    main()
