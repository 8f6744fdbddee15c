"""The command `python -m dev.programs`."""

from dev.toolchain.programs import main

if __name__ == "__main__":
    main()
