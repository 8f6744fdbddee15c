"""The command `python -m dev.litestream`."""

from dev.containers.litestream import main

if __name__ == "__main__":
    main()
