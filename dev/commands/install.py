"""The command `python -m dev.install`."""

from dev.clusters.install import main

if __name__ == "__main__":
    main()
