"""`spec.failover`: how long a stalled or silent primary keeps its role."""

from __future__ import annotations

from typing import Annotated, ClassVar

from pydantic import Field
from pydantic.alias_generators import to_snake

from matriarch.api.model import Expected, Model, Rule
from matriarch.common.units import parse_duration

Timeout = Annotated[
    str,
    Field(max_length=16, pattern=r"^([0-9]{1,7}ms|([0-9]{1,4}(\.[0-9]{1,3})?[smh]){1,3})$"),
    Expected("must be a duration with a unit, such as 500ms, 10s or 1m30s"),
]


def timeout_seconds(text: Timeout) -> float:
    return int(text[:-2]) / 1000 if text.endswith("ms") else parse_duration(text) or 0


def _in_range(name: str) -> Rule:
    def broken(failover: Model) -> bool:
        text = getattr(failover, to_snake(name))
        return text is not None and not 2 <= timeout_seconds(text) <= 3600

    value = f"duration(self.{name})"
    return Rule(
        cel=f"!has(self.{name}) || ({value} >= duration('2s') && {value} <= duration('1h'))",
        message=f"{name} is out of range: set a duration from 2s to 1h",
        field=f".{name}",
        broken=broken,
    )


class Failover(Model):
    """When a primary is replaced, as durations such as `30s` or `2m`. A change restarts nothing."""

    stall_timeout: Timeout | None = None
    """How long a running primary may make no progress. Defaults to `15s`, and doubles after each recent stall."""
    silence_timeout: Timeout | None = None
    """How long the primary's node may be unreachable. Defaults to `2s`."""

    rules: ClassVar[tuple[Rule, ...]] = (_in_range("stallTimeout"), _in_range("silenceTimeout"))
