"""The command `python -m dev.catalogue`."""

import sys

from dev.generate.catalogue import main

if __name__ == "__main__":
    sys.exit(main())
