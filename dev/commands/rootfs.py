"""The command `python -m dev.rootfs`."""

from dev.containers.rootfs import main

if __name__ == "__main__":
    main()
