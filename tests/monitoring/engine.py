"""Run the project's alert rules in promtool, and build input series for them."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from dev.host import PROJECT

Object = dict[str, Any]

FOLDER = PROJECT / "manifests" / "monitoring"
_UNITS = {"": 0, "s": 0, "m": 1, "h": 60, "d": 1440}
_EXPORTER_METRIC = re.compile(r"(?<![\w:])(?:matriarch|pg|pgbouncer)_\w+")


@dataclass(frozen=True, slots=True)
class Rule:
    """An alerting rule. `after` is its `for` duration in minutes."""

    alert: str
    after: int
    spec: Object


def groups() -> list[Object]:
    """Return the groups of all PrometheusRule manifests, in the format of a rules file."""
    found: list[Object] = []
    for path in sorted(FOLDER.glob("*.yaml")):
        for document in yaml.safe_load_all(path.read_text()):
            if document["kind"] == "PrometheusRule":
                found += document["spec"]["groups"]
    return found


def alerting_rules() -> list[Rule]:
    """Return the alerting rules. An alert with two severities has two."""
    specs = [spec for group in groups() for spec in group["rules"] if "alert" in spec]
    return [Rule(spec["alert"], parse_minutes(spec.get("for", "")), spec) for spec in specs]


def metric_names(expression: str) -> set[str]:
    """Return the metrics of Matriarch's exporters that a PromQL expression reads."""
    return set(_EXPORTER_METRIC.findall(expression))


def parse_minutes(duration: str) -> int:
    """Convert a Prometheus duration such as `30m` or `1h` to minutes. The rules use no finer unit."""
    match = re.fullmatch(r"(?:(\d+)([mhd]))?", duration)
    assert match, f"{duration} is not whole minutes"
    return int(match[1] or 0) * _UNITS[match[2] or ""]


@dataclass(frozen=True, slots=True)
class Engine:
    """`rules` is the file with all groups; tests are written beside it."""

    promtool: Path
    rules: Path

    def run(self, *arguments: object, text: str | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.promtool, *map(str, arguments)], input=text, text=True, capture_output=True, check=False, timeout=120
        )

    def judge(self, name: str, tests: Sequence[Object]) -> None:
        """Run rule tests, and fail with promtool's output if an expectation is not met."""
        file = self.rules.with_name(f"{name}.test.yaml")
        file.write_text(yaml.safe_dump({"rule_files": [str(self.rules)], "tests": list(tests)}, sort_keys=False))
        result = self.run("test", "rules", file)
        assert result.returncode == 0, f"{result.stdout}{result.stderr}\n{file.read_text()}"


def input_series(name: str, labels: Mapping[str, str], values: str) -> Object:
    """Build an input series. `name` may include labels, as in a selector."""
    family, _, inline_labels = name.removesuffix("}").partition("{")
    pairs = [inline_labels] if inline_labels else []
    pairs += [f'{key}="{value}"' for key, value in labels.items()]
    inner = ",".join(pairs)
    return {"series": f"{family}{{{inner}}}", "values": values}


def expect_alerts(alert: str, at: int, *fired: Object) -> Object:
    """Expect exactly the instances `fired` of `alert` at minute `at`."""
    return {"eval_time": f"{at}m", "alertname": alert, "exp_alerts": list(fired)}


def firing_alert(labels: Mapping[str, str], annotations: Mapping[str, str]) -> Object:
    return {"exp_labels": dict(labels), "exp_annotations": dict(annotations)}


@dataclass(frozen=True, slots=True)
class Value:
    """A metric's value at minute 0, and its increase per minute."""

    start: int
    step: int = 0


def render_samples(phases: Iterable[tuple[int, Value | None]]) -> str:
    """Render (minutes, value) phases as one sample per minute. A value of None marks the series as stale."""
    samples: list[str] = []
    now = 0
    for count, value in phases:
        if count and value is None:
            samples.append("stale")
            if count > 1:
                samples.append(f"_x{count - 1}")
        elif count and value is not None:
            samples.append(f"{value.start + value.step * now}+{value.step}x{count - 1}")
        now += count
    return " ".join(samples)
