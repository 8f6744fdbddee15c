"""The Job that tries a store before an application is stopped for a backup to it."""

from __future__ import annotations

from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import ProbeTask
from matriarch.repository import ownership
from matriarch.repository.names import timestamp
from matriarch.repository.stores.factory import open_store


def run(job: Job, task: ProbeTask) -> Result:
    """Make a backup's first write, with its credentials. The runner has already read its key."""
    cluster = job.spec.cluster
    assert cluster.system_identifier is not None
    store = open_store(job.spec.required_store, job.stop, outage=task.outage)
    store.check()
    ownership.claim(store, cluster, cluster.system_identifier, timestamp(store.now()), sqlite=task.sqlite)
    return job.completed(f"{store.address} accepts writes.")
