"""Entry point `python -m matriarch.agent.heartbeat`."""

from matriarch.agent.heartbeat.main import main

if __name__ == "__main__":
    main()
