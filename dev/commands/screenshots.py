"""The command `python -m dev.screenshots`."""

from dev.generate.screenshots import main

if __name__ == "__main__":
    main()
