"""The command `python -m dev.registry`."""

from dev.servers.registry import main

if __name__ == "__main__":
    main()
