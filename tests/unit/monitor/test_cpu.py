import os
import subprocess
import sys

import pytest

from matriarch.monitor.postgresql.cpu import postgres_cpu_seconds

BUSY = "import time\nwhile time.process_time() < 0.3: pass\nprint(flush=True); input()"


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_child_counts_once_while_it_runs_and_after_it_has_ended(tmp_path):
    assert postgres_cpu_seconds(os.fspath(tmp_path), 5432) is None
    command = ["sh", "-c", '"$0" -S -c "$1"; echo; read line', sys.executable, BUSY]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as parent:
        (tmp_path / ".s.PGSQL.5432.lock").write_text(f"{parent.pid}\n/data\n")
        for _ in ("running", "ended"):
            parent.stdout.readline()
            assert 0.25 < postgres_cpu_seconds(os.fspath(tmp_path), 5432) < 0.55
            parent.stdin.write(b"\n")
