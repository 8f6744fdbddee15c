"""Watch every version of a cluster's status for critical problems."""

import json
import subprocess
import tempfile
from contextlib import contextmanager
from datetime import UTC, datetime

from dev.clients.kubectl import kubectl_command
from matriarch.decide.health.cluster import assess_cluster


@contextmanager
def forbidding_critical_problems(cluster):
    """Fail at the end if any status has listed one. The cluster need not exist yet."""
    command = [*kubectl_command(), f"--kubeconfig={cluster.kubectl.kubeconfig}", "-n", cluster.namespace]
    command += ["get", "databaseclusters", "--watch", '--output=jsonpath={@}{"\\n"}']
    started = datetime.now(UTC)
    with tempfile.TemporaryFile("w+") as output, subprocess.Popen(command, stdout=output) as watch:
        try:
            yield
            assert watch.poll() is None, "the watch has ended"
        finally:
            watch.terminate()
            watch.wait(timeout=10)
            output.seek(0)
            versions = [json.loads(line) for line in output if line.endswith("\n")]
            critical = critical_problems(versions, started)
            print(*critical, sep="\n")
    assert versions
    assert critical == []


def critical_problems(versions, now):
    found = {}
    for version in versions:
        for problem in assess_cluster(version, now).problems:
            if problem.severity == "critical":
                found[f"{problem.type}/{problem.reason}: {problem.message}"] = None
    return list(found)
