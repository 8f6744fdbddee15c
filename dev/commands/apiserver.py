"""The command `python -m dev.apiserver`."""

from dev.servers.apiserver import main

if __name__ == "__main__":
    main()
