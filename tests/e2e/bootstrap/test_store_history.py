"""After kills, segment switches, store outages and a change of bucket, a rebuild has all that the status promised.

The cluster is aged first. STORE_HISTORY_SEED and STORE_HISTORY_SECONDS choose the history. Each run has its own
namespace and S3 server, so several can share one Kubernetes if KEEP is set.
"""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import asyncpg
import pytest

from bench.availability.faults import FAULTS, Victim
from bench.common.client import CLIENT_ERRORS
from bench.common.load import Load
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, cluster_manifest, s3_store
from dev.clusters.cluster import Nodes
from dev.host import DevError
from dev.servers import s3
from tests.e2e.aged import age_cluster
from tests.e2e.bootstrap.lost_namespace import TIMEOUT, core_object, lose_namespace, new_key
from tests.e2e.inside import PodShell

SEED = int(os.environ.get("STORE_HISTORY_SEED", "1"))
SECONDS = int(os.environ.get("STORE_HISTORY_SECONDS", "120"))
MAX_AGE = 120  # seconds
BUCKETS = ("first-bucket", "second-bucket")
KILLS = ("postmaster-kill", "pid1-kill", "kill-in-switch", "panic-in-switch")
OUTAGES = ("store-down", "store-hangs")

# Under a limit on file sizes, the backend writes the switch record and panics halfway through the padding.
SET_UP = """
GRANT EXECUTE ON FUNCTION pg_switch_wal TO app;
CREATE PROCEDURE limit_file_size() LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', 'prlimit --fsize=8388608 --pid ' || pg_backend_pid());
END $$
"""

pytestmark = [pytest.mark.timeout(SECONDS + 1800), pytest.mark.beside]


def plan_events(rng: random.Random) -> list[tuple[float, str]]:
    """Return the seconds and names of the events. Kills continue during outages, which end a minute before the loss."""
    events = [(rng.uniform(0.1, 0.5) * SECONDS, "change-bucket")]
    at = 0.0
    while (at := at + rng.uniform(10, 60)) < SECONDS:
        events.append((at, rng.choice((*KILLS, "switch"))))
    at = rng.uniform(0, 20)
    while (end := at + rng.uniform(10, 40)) < SECONDS - 60:
        events += [(at, rng.choice(OUTAGES)), (end, "store-up")]
        at = end + rng.uniform(60, 200)
    return sorted(events)


@dataclass
class History:
    cluster: Cluster
    store: s3.S3Server
    key: Object

    def apply(self, bucket: str) -> None:
        access = {"ACCESS_KEY_ID": self.store.access_key, "SECRET_ACCESS_KEY": self.store.secret_key}
        backup = {
            "stores": [s3_store("offsite", bucket, self.store.endpoint, "s3")],
            "walArchive": {"store": "offsite"},
            "encryption": {"keySecret": {"name": "key"}},
        }
        manifest = cluster_manifest(
            "shop",
            size="4Gi",
            parameters={"wal_keep_size": "48MB"},
            backup=backup,
            bootstrap={"fromStore": "IfPresent"},
        )
        secret = core_object("Secret", "s3", stringData=access)
        self.cluster.kubectl.apply(self.key, secret, manifest, namespace=self.cluster.namespace)

    def inject(self, event: str, rng: random.Random) -> bool:
        """Return False if the event needs a primary, and there is none."""
        match event:
            case "change-bucket":
                self.apply(BUCKETS[1])
            case "store-down":
                self.store.stop()
            case "store-hangs":
                self.store.freeze()
            case "store-up":
                self.store.stop()
                self.store.start()
            case _:
                try:
                    self._at_primary(event, delay=rng.uniform(0, 0.03))
                except (DevError, OSError, *CLIENT_ERRORS) as error:
                    print(f"{event}: {error!r}")
                    return False
        return True

    def _at_primary(self, event: str, delay: float) -> None:
        kill = FAULTS.get(event, FAULTS["pid1-kill"]).prepare(Victim(self.cluster, self.cluster.primary, None)).strike

        async def switch(session: asyncpg.Connection) -> None:
            if event == "panic-in-switch":
                await session.execute("CALL limit_file_size()")
            switching = asyncio.ensure_future(session.execute("SELECT pg_switch_wal()"))
            if event == "kill-in-switch":
                await asyncio.sleep(delay)
                kill()
            with suppress(OSError, *CLIENT_ERRORS):
                await asyncio.wait_for(switching, 3)

        if event in FAULTS:
            kill()
        else:
            self.cluster.database().run(switch, timeout=15)

    def recoverable_until(self) -> float | None:
        """Return the Unix time that the status reports for the second bucket."""
        window = self.cluster.status().get("recoveryWindow") or {}
        return datetime.fromisoformat(window["until"]).timestamp() if BUCKETS[1] in window.get("place", "") else None


@pytest.fixture
def history(nodes: Nodes, kubectl: Kubectl, namespace: str, tmp_path: Path) -> Iterator[History]:
    store = s3.ensure(tmp_path / "s3", address=nodes.cluster.machine)
    try:
        for bucket in BUCKETS:
            store.make_bucket(bucket)
        yield History(Cluster(kubectl, namespace, "shop"), store, new_key())
    finally:
        store.stop()


def test_a_rebuild_has_every_write_before_the_reported_time(history: History, tmp_path: Path) -> None:
    shop = history.cluster
    rng = random.Random(SEED)
    injected = Counter[str]()
    history.apply(BUCKETS[0])
    history.key["stringData"]["key"] = age_cluster(shop, history.store).key
    PodShell(shop, shop.primary).sql(SET_UP)

    with Load(shop.database(), tmp_path / "load.log", clients=1, interval=0.25) as load:
        load.flowing(more=4)
        start = time.monotonic()
        for at, event in plan_events(rng):
            time.sleep(max(0, start + at - time.monotonic()))
            print(f"{time.strftime('%X')} {event}, with the window {shop.status().get('recoveryWindow')}")
            injected[event] += history.inject(event, rng)
        time.sleep(max(0, start + SECONDS - time.monotonic()))
        until = wait("a recovery window", history.recoverable_until, timeout=300, poll=1, show=shop.describe)
        history.store.stop()  # as in a disaster, the instances upload nothing while they shut down
        lag = time.time() - until
        load.stop()
    lose_namespace(shop)

    history.store.start()
    history.apply(BUCKETS[1])
    restored = ("BackingUp", "Restored")
    wait(
        "the rebuild",
        lambda: shop.status().get("bootstrap", {}).get("phase") in restored,
        timeout=TIMEOUT,
        poll=2,
        show=shop.describe,
    )
    load.database = shop.database()
    present = load.present()
    boot = time.time() - time.monotonic()
    acknowledged = {write.id: boot + write.ended / 1e9 for write in load.attempts() if write.outcome == "ok"}
    promised = {key for key, at in acknowledged.items() if at < until}
    print(f"seed {SEED}, {dict(injected)}: the reported time was {lag:.0f} s old")
    print(f"{len(acknowledged)} writes acknowledged, {len(promised)} promised, {len(present)} restored")
    print(shop.status()["bootstrap"]["message"])
    assert any(injected[kill] for kill in KILLS)
    assert promised
    assert promised - present == set()
    assert lag <= MAX_AGE

    shop.database().execute("CREATE TABLE after_the_rebuild ()")
    written_at = time.time()

    def is_protected() -> bool | None:
        return (history.recoverable_until() or 0) > written_at or None

    wait("a new backup and its WAL", is_protected, timeout=TIMEOUT, poll=2, show=shop.describe)
