"""Entry point `python -m matriarch.agent.supervisor`."""

from matriarch.agent.supervisor.main import main

if __name__ == "__main__":
    main()
