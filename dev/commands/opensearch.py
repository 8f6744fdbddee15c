"""The command `python -m dev.opensearch`."""

from dev.servers.opensearch import main

if __name__ == "__main__":
    main()
