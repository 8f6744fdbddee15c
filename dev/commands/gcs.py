"""The command `python -m dev.gcs`."""

from dev.servers.gcs import main

if __name__ == "__main__":
    main()
