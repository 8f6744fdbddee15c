"""The command `python -m dev.existing`."""

from dev.clusters.existing import main

if __name__ == "__main__":
    main()
