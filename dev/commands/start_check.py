"""The command `python -m dev.start_check`."""

from dev.containers.start_check import main

if __name__ == "__main__":
    main()
