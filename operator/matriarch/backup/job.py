"""Entry point of every kind of Job. Controllers write this module's name into Pods."""

from matriarch.jobs.main import main

if __name__ == "__main__":
    main()
