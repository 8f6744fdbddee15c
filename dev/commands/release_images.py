"""The command `python -m dev.release_images`."""

from dev.publishing.release_images import main

if __name__ == "__main__":
    main()
