"""The commands for a laptop, on one cluster: connect, psql, logs, report, insights and status --watch."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster

pytestmark = pytest.mark.timeout(420)

PLANTED = "planted-4111-1111"


def start(cluster: Cluster, *arguments: str, **options: Any) -> subprocess.Popen[str]:
    """Run `matriarch VERB … NAME`, with anything from `--` on at the end."""
    split = arguments.index("--") if "--" in arguments else len(arguments)
    cluster_arguments = [*arguments[:split], cluster.name, "-n", cluster.namespace]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig), "PSQLRC": os.devnull}
    command = [sys.executable, "-m", "matriarch.cli.main", *cluster_arguments, *arguments[split:]]
    return subprocess.Popen(command, env=environment, text=True, start_new_session=True, **options)


def run(cluster: Cluster, *arguments: str, stdin: str = "", codes: tuple[int, ...] = (0,)) -> str:
    with start(cluster, *arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            output, errors = process.communicate(stdin, timeout=100)
        finally:
            process.kill()
    assert process.returncode in codes, output + errors
    assert "Traceback" not in errors
    return output


@contextlib.contextmanager
def running_command(cluster: Cluster, output: Path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    with output.open("w") as file, start(cluster, *arguments, stdin=subprocess.DEVNULL, stdout=file) as process:
        try:
            yield process
        finally:
            process.terminate()


def read_json_lines(file: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in file.read_text().split("\n")[:-1]]


def query(url: str, sql: str) -> Any:
    async def fetch() -> Any:
        session = await asyncpg.connect(url, timeout=45)
        try:
            return await session.fetchval(sql, timeout=45)
        finally:
            await session.close()

    return asyncio.run(fetch())


def test_psql_passes_on_commands_input_and_the_exit_code(orders: Cluster) -> None:
    session = "SELECT current_user, pg_is_in_recovery(), ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
    assert run(orders, "psql", "-c", session, "--", "-At") == "app|f|t\n"
    assert run(orders, "psql", "--replica", "--", "-At", "-F", "", "-c", session) == "apptt\n"
    script = "SELECT repeat('x', 3000000); SELECT 1 / 0;"
    assert run(orders, "psql", "--", "-At", "-v", "ON_ERROR_STOP=1", stdin=script, codes=(3,)) == "x" * 3000000 + "\n"


def test_ctrl_c_cancels_the_query(orders: Cluster, tmp_path: Path) -> None:
    sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND usename = 'app'"
    with running_command(orders, tmp_path / "psql", "psql", "-c", "SELECT pg_sleep(300)") as process:
        wait("the query", lambda: orders.database().value(sleeping) or None, timeout=60)
        os.killpg(process.pid, signal.SIGINT)  # as a terminal does
        assert process.wait(30) == 1
    assert orders.database().value(sleeping) == 0


def test_logs_show_a_statement_that_the_report_hides(orders: Cluster, tmp_path: Path) -> None:
    with contextlib.suppress(asyncpg.DataError):
        orders.database().execute(f"SELECT '{PLANTED}'::int")
    errors = [json.loads(line) for line in run(orders, "logs", "--level", "error", "-o", "json").splitlines()]
    assert {entry["level"] for entry in errors} <= {"error", "critical"}
    assert [entry["pod"] for entry in errors if PLANTED in entry.get("statement", "")][:1] == [orders.primary]
    lines = run(orders, "logs", "--since", "1h").splitlines()
    assert {line.split()[1] for line in lines if not line.startswith(" ")} == set(orders.instances())

    file = tmp_path / "report.tar.gz"
    assert json.loads(run(orders, "report", "--file", str(file), "-o", "json"))["skipped"] == {}
    with tarfile.open(file) as archive:
        parts = {entry.name.split("/", 1)[1]: archive.extractfile(entry).read().decode() for entry in archive}
    assert [len(json.loads(parts[f"{name}.json"])) for name in ("pods", "claims", "leases")] == [3, 3, 1]
    assert json.loads(parts["events.json"])
    assert json.loads(parts["versions.json"])["operatorImages"]
    assert json.loads(parts["insights.json"])["hasQueryText"] is False
    assert '"sqlstate": "22P02"' in parts[f"logs/{orders.primary}.postgres.jsonl"]
    for secret in (PLANTED, orders.credentials()["password"]):
        assert [name for name, text in parts.items() if secret in text] == []


def test_inspect_and_doctor_reach_the_monitor(orders: Cluster) -> None:
    assert json.loads(run(orders, "inspect", "size", "-o", "json"))["rows"]
    checks = json.loads(run(orders, "doctor", "-o", "json", codes=(0, 1)))["checks"]
    for area in ("replication", "performance"):
        results = [check["result"] for check in checks if check["area"] == area]
        assert results, checks
        assert "fail" not in results, checks


def test_insights_show_query_text_without_values(orders: Cluster) -> None:
    last = [""]

    def shows_the_query() -> bool | None:
        orders.database().execute(f"SELECT pg_sleep(2), '{PLANTED}' AS laptop_marker")
        last[0] = run(orders, "insights", "-o", "json", codes=(0, 1))
        return "laptop_marker" in last[0] or None

    wait("the query in the insights", shows_the_query, timeout=150, show=lambda: last[0])
    assert PLANTED not in last[0]


def test_connect_logs_and_status_follow_a_failover(orders: Cluster, tmp_path: Path) -> None:
    address = tmp_path / "connect"
    logs = tmp_path / "logs"
    states = tmp_path / "status"
    server = "SELECT pg_postmaster_start_time() WHERE NOT pg_is_in_recovery()"
    before = orders.primary
    with (
        running_command(orders, address, "connect", "--port", "0", "--show-password", "-o", "json") as tunnel,
        running_command(orders, logs, "logs", "--follow", "-o", "json"),
        running_command(orders, states, "status", "--watch", "-o", "json"),
    ):
        wait("the commands", lambda: all(read_json_lines(file) for file in (address, logs, states)) or None, timeout=90)
        url = read_json_lines(address)[0]["url"]
        assert {query(url, server) for _ in range(4)} == {orders.database().value(server)}

        first = query(url, server)
        deleted = datetime.now(UTC).isoformat()
        orders.kubectl.delete("pod", before, orders.namespace, "--now", "--wait=false")

        def on_another_primary() -> bool | None:
            with contextlib.suppress(OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
                return query(url, server) not in (first, None) or None
            return None

        wait("the new primary", on_another_primary, timeout=90)
        assert query(url, server) == orders.database().value(server)
        assert tunnel.poll() is None

        def shows_new_primary() -> bool | None:
            return read_json_lines(states)[-1]["status"].get("primary") not in (before, None) or None

        def starts() -> list[str]:
            pod_entries = [entry for entry in read_json_lines(logs) if entry["pod"] == before]
            return [entry["time"] for entry in pod_entries if "starting PostgreSQL" in entry["message"]]

        wait("the new primary in the status", shows_new_primary, timeout=60)
        wait("the log of the replaced Pod", lambda: any(time > deleted for time in starts()) or None, timeout=150)
        assert len(starts()) == len(set(starts()))
    orders.wait_ready()
