"""A process counts as running until all its threads have exited, because they still hold its resources."""

from __future__ import annotations

import signal
import subprocess
import sys

from dev.kubebox import processes

# The main thread exits first, as can happen in a killed process. SYS_exit ends only the calling thread.
FIRST_THREAD_ENDS = """
import ctypes, platform, threading, time
threading.Thread(target=time.sleep, args=(600,)).start()
print("ready", flush=True)
ctypes.CDLL(None).syscall({"x86_64": 60, "aarch64": 93}[platform.machine()], 0)
"""


def test_a_process_whose_first_thread_has_ended_still_runs() -> None:
    with subprocess.Popen([sys.executable, "-c", FIRST_THREAD_ENDS], stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout is not None
        assert child.stdout.readline() == "ready\n"
        try:
            assert not processes.wait_for_exit([child.pid], 1.0)
            assert processes.started_at(child.pid) is not None
        finally:
            processes.kill([child.pid], signal.SIGKILL)
        assert processes.wait_for_exit([child.pid], 10.0)
        assert processes.started_at(child.pid) is None
