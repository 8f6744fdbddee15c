"""The promotion and demotion history in a cluster's Lease. A cluster that never changed its role has none."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

MAX_SPENT_TOKENS = 32
"""How many spent tokens are kept. An older token names a timeline that was left long ago, and is refused for that."""


@dataclass(frozen=True, slots=True)
class Site:
    """The promotions and demotions of this cluster.

    `demoted` is the token of its own demotion, while that is in effect. `spent` holds the digests of the tokens that
    promoted it, and of its own tokens that it revoked. `forced` shows users the position at which the latest forced
    promotion diverged from the source. This cluster lacks whatever the source wrote after that position.
    """

    demoted: str = ""
    spent: tuple[str, ...] = ()
    forced: str = ""


def encode_site(site: Site) -> dict[str, Any]:
    """Return `site` in the JSON form that the Lease stores."""
    return {"demoted": site.demoted, "spent": list(site.spent), "forced": site.forced}


def parse_site(doc: Mapping[str, Any] | None) -> Site | None:
    """Parse the output of `encode_site`. Raise KeyError or TypeError for any other input."""
    if doc is None:
        return None
    return Site(str(doc["demoted"]), tuple(map(str, doc["spent"])), str(doc["forced"]))
