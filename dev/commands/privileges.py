"""The command `python -m dev.privileges`."""

from dev.machine.privileges import main

if __name__ == "__main__":
    main()
