"""Remember the applied objects that the API server mutated, to avoid applying them in an endless loop.

A webhook may redirect images to a mirror, or a site policy may change a Service. Applying the object again would give
the same result. It is therefore left alone until the desired object or the stored one changes.

It is still applied every few minutes, because only an apply undoes the changes of a webhook that has been removed. This
state is in memory only, so a new leader also applies each such object once more.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from matriarch.controller.cluster.objects.drift import comparable, is_subset
from matriarch.kube.client import Object

CACHE_TTL = timedelta(minutes=5)
"""How long the result of an apply is assumed to predict the result of the next one."""


@dataclass(slots=True)
class MutatedObjects:
    """The mutated objects that this process has seen."""

    _made: dict[tuple[str, str, str], tuple[Object, Any, datetime]] = field(default_factory=dict)
    """For each object: the desired manifest, the API server's result, and the time of the apply."""

    def applied(self, desired: Object, manifest: Object, now: datetime) -> None:
        """Record `manifest`, the API server's response to an apply of `desired`."""
        if is_subset(comparable(desired), manifest):
            self._made.pop(_key(desired), None)
        else:
            self._made[_key(desired)] = (desired, _common(desired, manifest), now)

    def expected(self, desired: Object, existing: Object | None, now: datetime) -> bool:
        """Return whether `existing` still matches the result of a recent apply of the same manifest."""
        if (before := self._made.get(_key(desired))) is None:
            return False
        asked, came, at = before
        return now - at < CACHE_TTL and asked == desired and is_subset(came, existing)


def _key(obj: Object) -> tuple[str, str, str]:
    return obj["metadata"].get("namespace", ""), obj["kind"], obj["metadata"]["name"]


def _common(desired: Any, made: Any) -> Any:
    """Return the fields of `made` that also appear in `desired`. The rest belong to other field managers."""
    if isinstance(desired, dict) and isinstance(made, dict):
        return {k: _common(v, made[k]) for k, v in desired.items() if k in made}
    if isinstance(desired, list) and isinstance(made, list) and len(desired) == len(made):
        return [_common(w, m) for w, m in zip(desired, made, strict=True)]
    return made
