"""Run `matriarch topology plan --url` as a user does."""

import asyncio
import json
import re
import subprocess
import sys

from matriarch.api.model import refusals
from matriarch.api.restore import Restore
from matriarch.jobs.topology_spec import Table


async def run_plan(url, *options):
    command = [sys.executable, "-m", "matriarch.cli.main", "topology", "plan", "--url", url, *options]
    return await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=120)


async def read_plan(url, *options):
    done = await run_plan(url, "-o", "json", *options)
    assert done.stdout, done.stderr
    result = json.loads(done.stdout)
    assert done.returncode == bool(result["obstacles"])
    assert not refusals(Restore.model_validate(result["manifests"][-1]))
    return result


def planned_tables(plan):
    return tuple(
        Table(
            schema=t.get("schemaName", "public"),
            name=t["name"],
            key=t["key"],
            unenforced=t.get("unenforced", False),
            unenforced_keys=tuple(t.get("unenforcedKeys", ())),
        )
        for t in plan["cluster"]["spec"]["replication"]["sharded"]["tables"]
    )


def edit_prisma_schema(schema, changes):
    """Follow the instructions of `--change prisma`."""
    for model, lines in re.findall(r"model (\w+) \{\n(.*?)\}", changes, re.DOTALL):
        original = re.search(rf"model {model} \{{.*?\n(?=\}})", schema, re.DOTALL)[0]
        edited = original
        for fields, arguments in re.findall(r"with (fields: .*)\n *@relation\((.*)\)", lines):
            edited = re.sub(re.escape(fields) + r"[^)]*", arguments, edited)
        schema = schema.replace(original, edited + "".join(re.findall(r" *@@unique.*\n", lines)))
    return schema
