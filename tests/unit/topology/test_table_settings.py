"""A sharded table's settings reach a Job, also one with an older image."""

from types import SimpleNamespace

import msgspec

from dev.clients.product import resource
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.records import without_defaults
from matriarch.controller.topology.view import TopologyView
from matriarch.jobs.topology_spec import Table


def test_a_job_gets_named_keys_only_if_the_spec_has_them():
    tables = [
        {"name": "card", "key": "team", "unenforcedKeys": ["card_pkey"]},
        {"name": "label", "key": "team", "unenforced": True},
    ]
    spec = {"storage": {"size": "1Gi"}, "replication": {"mode": "sharded", "sharded": {"tables": tables}}}
    manifest = resource("DatabaseCluster", "board", spec)
    blueprint = SimpleNamespace(cluster=DatabaseCluster.model_validate(manifest))
    view = TopologyView(manifest, blueprint, now=None, existing={}, members={}, addresses={})
    card, label = map(without_defaults, view.tables)
    assert msgspec.convert(card, Table).may_lose("card_pkey")
    assert not msgspec.convert(card, Table).may_lose("later")
    assert msgspec.convert(label, Table).may_lose("later")
    assert "unenforced_keys" not in label
