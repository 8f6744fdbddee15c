"""Entry point of the Litestream sidecar. Controllers write this module's name into Pods."""

from matriarch.backup.sqlite.litestream.sidecar import main

if __name__ == "__main__":
    main()
