"""The command `python -m dev.cluster`."""

from dev.clusters.cluster import main

if __name__ == "__main__":
    main()
