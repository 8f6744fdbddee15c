"""The command `python -m dev.prisma`."""

import sys

from dev.migration_tools.prisma import main

if __name__ == "__main__":
    sys.exit(main())
