"""Every line of a process's output is a JSON object."""

import json
import os
import subprocess
import sys
from pathlib import Path

import matriarch
from matriarch.common.log_lines import format_line


def test_a_long_line_is_shortened_and_stays_json():
    line = format_line(86400.25, "info", "name", "start \udc80" + '"é' * 9000, max_bytes=4000)
    assert 3000 < len(line.encode()) <= 4000
    assert json.loads(line)["time"] == "1970-01-02T00:00:00.250+00:00"
    assert json.loads(line)["message"].startswith("start ")


def test_warnings_and_uncaught_exceptions_are_json():
    code = """
import threading, warnings
from matriarch.common.logs import configure_logging
configure_logging()
warnings.warn("old")
thread = threading.Thread(target=lambda: 1 / 0)
thread.start()
thread.join()
raise KeyError("bug")
"""
    env = {**os.environ, "PYTHONPATH": str(Path(matriarch.__path__[0]).parent)}
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, env=env, check=False)
    lines = [json.loads(line) for line in result.stdout.splitlines()]
    assert (result.returncode, result.stderr) == (1, "")
    assert [line["level"] for line in lines] == ["warning", "error", "critical"]
    assert "KeyError" in lines[-1]["trace"]
