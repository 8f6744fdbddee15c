"""Start the members that a release recorded."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from dev.host import run
from matriarch.jobs.topology_spec import Table
from tests.compat.journal import ConfigMapJournal
from tests.compat.postgres import workspace
from tests.compat.release import V0_3_SECOND
from tests.topology.servers import Servers

RECORDED = V0_3_SECOND.read("state")
ADDRESS_COLUMNS = {
    "fdw": [("pg_foreign_server", "srvoptions", "text[]"), ("pg_subscription", "subconninfo", "text")],
    "pglogical": [("pglogical.node_interface", "if_dsn", "text")],
}


@pytest.fixture(scope="module")
def state() -> Iterator[Path]:
    with workspace() as folder:
        yield V0_3_SECOND.unpack("state", folder)


async def resume(servers: Servers, state: Path, engine: str) -> None:
    """Start the recorded members with the recorded journal."""
    recorded = RECORDED[engine]
    topology = recorded["topology"]
    boxes = {member["name"]: servers.new_box() for member in topology["members"]}
    addresses = {topology["ca_file"]: servers.ca_file}
    addresses |= {folder: str(boxes[name].root) for name, folder in recorded["folders"].items()}
    addresses |= {str(member["port"]): str(boxes[member["name"]].port) for member in topology["members"]}
    servers.journal = ConfigMapJournal(recorded["journal"])
    await servers.start(engine, tables=tuple(Table(**t) for t in topology["tables"]), buckets=topology["buckets"])
    for name, box in boxes.items():
        box.template = state / name
        replace_addresses(box.template, engine, addresses)
        with mock.patch.object(servers, "new_box", return_value=box):
            await servers.add(name)


def replace_addresses(data: Path, engine: str, addresses: dict[str, str]) -> None:
    """Put this test's ports and paths into the catalogs of a stopped server. In a cluster, they do not change."""
    script = ""
    for table, column, column_type in ADDRESS_COLUMNS[engine]:
        value = f"{column}::text"
        # Two passes, because a new port can equal another member's old port.
        for index, old in enumerate(addresses):
            value = f"replace({value}, '{old}', '<{index}>')"
        for index, new in enumerate(addresses.values()):
            value = f"replace({value}, '<{index}>', '{new}')"
        script += f"UPDATE {table} SET {column} = {value}::{column_type}\n"
    settings = ("--config_file=/dev/null", "--wal_level=logical", "--exit_on_error=on")
    timestamps = f"--track_commit_timestamp={engine == 'pglogical'}"
    run("postgres", "--single", "-F", "-D", data, *settings, timestamps, "app", stdin=script, timeout=60)
