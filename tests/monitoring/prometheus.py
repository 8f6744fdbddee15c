"""Run a real Prometheus on this machine, with the shipped rules and the targets of the shipped PodMonitors."""

import contextlib
import json
import re
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import yaml

from dev.clients.kubectl import Kubectl, wait
from dev.machine.ports import free_port
from dev.toolchain import programs
from tests.monitoring.engine import FOLDER, Object, groups, parse_minutes

INTERVAL = "3s"
_HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def scaled_rules(thresholds: Mapping[str, Mapping[int, int]]) -> list[Object]:
    """Return the shipped rule groups, with only their durations and the given thresholds changed.

    An hour becomes ten seconds, but a range or offset is at least 30 seconds so that it holds several scrapes, and
    `for` is at least 5. `thresholds` maps an alert's name to numbers in its expression and their replacements.
    """

    def scale(duration: str, shortest: int) -> str:
        return f"{max(parse_minutes(duration) // 6, shortest)}s"

    scaled = groups()
    for rule in (rule for group in scaled for rule in group["rules"]):
        rule["expr"] = re.sub(r"\b\d+[mhd]\b", lambda match: scale(match[0], 30), rule["expr"])
        for shipped, replacement in thresholds.get(rule.get("alert"), {}).items():
            rule["expr"], count = re.subn(rf"\b{shipped}\b", str(replacement), rule["expr"])
            assert count, f"{rule['alert']} has no threshold {shipped}"
        if "for" in rule:
            rule["for"] = scale(rule["for"], 5)
    return scaled


def scrape_job(kubectl: Kubectl, file: str, namespace: str) -> Object:
    """Translate a PodMonitor as the Prometheus operator does, for the Pods that are in `namespace` now."""
    monitor = yaml.safe_load((FOLDER / file).read_text())
    selector = _selector_text(monitor["spec"]["selector"])
    (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
    pods = json.loads(kubectl.run("get", "pods", "-n", namespace, "-l", selector, "-o", "json"))["items"]
    targets = []
    for pod in pods:
        if pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]:
            targets += _pod_targets(pod, endpoint["port"])
    return {
        "job_name": monitor["metadata"]["name"],
        "metrics_path": endpoint["path"],
        "honor_labels": endpoint.get("honorLabels", False),
        "static_configs": targets,
        "relabel_configs": [
            {"source_labels": step["sourceLabels"], "target_label": step["targetLabel"]}
            for step in endpoint.get("relabelings", ())
        ],
    }


def _selector_text(selector: Object) -> str:
    """Render a label selector for `kubectl -l`."""
    terms = [f"{key}={value}" for key, value in selector["matchLabels"].items()]
    for expression in selector.get("matchExpressions", ()):
        values = ",".join(expression["values"])
        terms.append(f"{expression['key']} {expression['operator'].lower()} ({values})")
    return ",".join(terms)


def _pod_targets(pod: Object, port_name: str) -> Iterator[Object]:
    for container in (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ())):
        for port in container.get("ports", ()):
            if port.get("name") == port_name:
                address = f"{pod['status']['podIP']}:{port['containerPort']}"
                yield {"targets": [address], "labels": _target_labels(pod, container)}


def _target_labels(pod: Object, container: Object) -> dict[str, str]:
    metadata = pod["metadata"]
    return {
        "namespace": metadata["namespace"],
        "pod": metadata["name"],
        "container": container["name"],
        "__meta_kubernetes_pod_name": metadata["name"],
        **{
            "__meta_kubernetes_pod_label_" + re.sub(r"\W", "_", key): value for key, value in metadata["labels"].items()
        },
    }


@dataclass(frozen=True)
class Prometheus:
    url: str

    def api(self, path: str, **parameters: str):
        with _HTTP.open(f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=30) as response:
            return json.load(response)["data"]

    def query(self, expression: str) -> list[dict[str, str]]:
        """Return the labels of each series in the result."""
        return [series["metric"] for series in self.api("query", query=expression)["result"]]

    def describe(self) -> str:
        targets = [(t["labels"]["pod"], t["health"], t["lastError"]) for t in self.api("targets")["activeTargets"]]
        return f"targets: {targets}\nalerts: {self.query('ALERTS')}"


@contextlib.contextmanager
def run_prometheus(folder: Path, jobs: list[Object], rule_groups: list[Object]) -> Iterator[Prometheus]:
    """Keep the configuration, the log and the data in `folder`."""
    config = {
        "global": {"scrape_interval": INTERVAL, "evaluation_interval": INTERVAL},
        "rule_files": ["rules.yaml"],
        "scrape_configs": jobs,
    }
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    (folder / "rules.yaml").write_text(yaml.safe_dump({"groups": rule_groups}))
    address = f"127.0.0.1:{free_port('127.0.0.1')}"
    prometheus = Prometheus(f"http://{address}")
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with (folder / "prometheus.log").open("w") as log:
        command = ["setpriv", "--pdeathsig", "KILL", programs.ensure("prometheus"), *flags]
        process = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)

    def is_ready() -> bool:
        assert process.poll() is None, (folder / "prometheus.log").read_text()
        with contextlib.suppress(OSError):
            return bool(prometheus.query("vector(1)"))
        return False

    try:
        wait("Prometheus", is_ready, timeout=60)
        yield prometheus
    finally:
        process.kill()
        process.wait()
