"""Run the command, and kill it after a function of the engine has returned: `killed MODULE.FUNCTION ARGUMENT...`."""

import importlib
import os
import signal
import sys

from matriarch.cli.main import main

if __name__ == "__main__":
    path, _, count = sys.argv.pop(1).partition("#")  # `#2` selects the second call.
    module_name, name = path.split(".")
    module = importlib.import_module(f"matriarch.online_import.{module_name}")
    original = getattr(module, name)
    calls = []

    async def call_and_die(*arguments, **keywords):
        calls.append(await original(*arguments, **keywords))
        if len(calls) == int(count or 1):
            os.kill(os.getpid(), signal.SIGKILL)
        return calls[-1]

    setattr(module, name, call_and_die)
    main()
