"""The command `python -m dev.s3`."""

from dev.servers.s3 import main

if __name__ == "__main__":
    main()
