"""Collect samples and render them in Prometheus's text format, for processes that must stay small."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

MetricType = Literal["gauge", "counter", "histogram"]


@dataclass(slots=True)
class Family:
    """The samples of one metric, by their rendered name and labels."""

    type: MetricType
    help: str
    samples: dict[str, float] = field(default_factory=dict)


class Metrics:
    """A set of metrics. Prometheus rejects repeated series, so a later sample replaces one with the same labels."""

    def __init__(self) -> None:
        self.families: dict[str, Family] = {}

    def add(
        self,
        name: str,
        description: str,
        value: float,
        labels: Mapping[str, object] | None = None,
        *,
        kind: MetricType | None = None,
        suffix: str = "",
    ) -> None:
        """Add a sample. By default, a name that ends in `_total` is a counter. `suffix` is for a histogram's series."""
        if name not in self.families:
            self.families[name] = Family(kind or ("counter" if name.endswith("_total") else "gauge"), description)
        self.families[name].samples[f"{name}{suffix}{_render_labels(labels or {})}"] = float(value)

    def include(self, other: Metrics) -> None:
        """Add the metrics of `other` whose names are still free."""
        self.families = other.families | self.families

    def render(self) -> str:
        lines = []
        for name, family in sorted(self.families.items()):
            lines += [f"# HELP {name} {family.help}", f"# TYPE {name} {family.type}"]
            lines += [f"{series} {_render_value(value)}" for series, value in family.samples.items()]
        return "\n".join(lines) + "\n"


def _render_labels(labels: Mapping[str, object]) -> str:
    pairs = ",".join(f'{name}="{_label_value(value)}"' for name, value in labels.items())
    return f"{{{pairs}}}" if pairs else ""


def _label_value(value: object) -> str:
    text = "" if value is None else str(value)
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _render_value(value: float) -> str:
    if math.isfinite(value):
        return repr(value).removesuffix(".0")
    if math.isnan(value):
        return "NaN"
    return "+Inf" if value > 0 else "-Inf"
