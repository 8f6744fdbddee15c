"""The command `python -m dev.images`."""

from dev.containers.images import main

if __name__ == "__main__":
    main()
