"""What the API server made of objects that were applied, where that is not what was wanted.

A webhook may send images to a mirror, or a rule of the house change a Service: applied again it would be the same
again, for ever. So the object stays until something else is wanted, or somebody changes it. It is applied once more
every few minutes: the webhook may be gone, and what it changed goes only by that. What is known here is the process's
own: whoever takes over applies such an object once more, too.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from matriarch.controller.cluster.drift import comparable, is_there
from matriarch.kube.client import Object

LASTS = timedelta(minutes=5)
"""For so long an answer says what another apply would come to."""


@dataclass(slots=True)
class MutatedObjects:
    """Of one process."""

    _made: dict[tuple[str, str, str], tuple[Object, Any, datetime]] = field(default_factory=dict)
    """What was wanted, what came, and when."""

    def applied(self, wanted: Object, made: Object, now: datetime) -> None:
        """`made` is the answer to an apply of `wanted`."""
        if is_there(comparable(wanted), made):
            self._made.pop(_key(wanted), None)
        else:
            self._made[_key(wanted)] = (wanted, _common(wanted, made), now)

    def expected(self, wanted: Object, found: Object | None, now: datetime) -> bool:
        """Whether it is still as it came when the same was wanted, not long ago."""
        if (before := self._made.get(_key(wanted))) is None:
            return False
        asked, came, at = before
        return now - at < LASTS and asked == wanted and is_there(came, found)


def _key(obj: Object) -> tuple[str, str, str]:
    return obj["metadata"].get("namespace", ""), obj["kind"], obj["metadata"]["name"]


def _common(wanted: Any, made: Any) -> Any:
    """The part of `made` that `wanted` speaks of: the rest belongs to others."""
    if isinstance(wanted, dict) and isinstance(made, dict):
        return {k: _common(v, made[k]) for k, v in wanted.items() if k in made}
    if isinstance(wanted, list) and isinstance(made, list) and len(wanted) == len(made):
        return [_common(w, m) for w, m in zip(wanted, made, strict=True)]
    return made
