"""The command `python -m dev.browser`."""

from dev.clients.browser import main

if __name__ == "__main__":
    main()
