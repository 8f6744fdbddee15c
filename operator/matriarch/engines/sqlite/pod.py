"""Entry point of a SQLite cluster's container. Controllers write this module's name into Pods."""

from matriarch.backup.sqlite.pod import main

if __name__ == "__main__":
    main()
