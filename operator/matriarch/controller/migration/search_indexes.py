"""Name a database's SearchIndexes to the check of its Migration, which warns of statements that would harm them."""

from __future__ import annotations

import json

import msgspec

from matriarch.api.search import SearchIndex
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.migration.target import TargetDatabase
from matriarch.jobs.migration_spec import SEARCH_INDEXES_VARIABLE, IndexedTable
from matriarch.kube.client import Object
from matriarch.kube.listing import list_if_installed
from matriarch.resources.escaping import escape_json


async def add_search_indexes(env: Env, job: Object, cluster: BackupContext, target: TargetDatabase) -> None:
    tables = []
    for resource in await list_if_installed(env.kube, "SearchIndex", cluster.namespace):
        spec = SearchIndex.model_validate(resource).spec
        is_in_database = spec.database == target.name if spec.database else target.is_application
        if spec.cluster == cluster.name and is_in_database:
            table = IndexedTable(
                name=resource["metadata"]["name"],
                schema=spec.schema_name or "public",
                table=spec.table,
                columns=tuple(spec.columns or ()),
                bypass_row_security=bool(spec.bypass_row_security),
            )
            tables.append(msgspec.to_builtins(table))
    if tables:
        container = job["spec"]["template"]["spec"]["containers"][0]
        container["env"].append({"name": SEARCH_INDEXES_VARIABLE, "value": escape_json(json.dumps(tables))})
