"""Entry point of the monitor. The agent and the SQLite Pod start it."""

from matriarch.monitor.main import main

if __name__ == "__main__":
    main()
