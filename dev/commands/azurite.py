"""The command `python -m dev.azurite`."""

from dev.servers.azurite import main

if __name__ == "__main__":
    main()
