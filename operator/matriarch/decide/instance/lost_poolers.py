"""Decide which pooler Pods the primary takes out of their Service because their node is lost. Pure.

Silence alone does not show which side of a partition is cut off. A Pod is therefore removed only while another Pod of
the same Service answers, and only with evidence that the primary is on the useful side.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

ProbeResult = Literal["accepted", "refused", "silent"]

SILENT_PROBES = 3
SILENT_PROBES_ALONE = 5
"""For a primary that reaches no other node. By then it has fenced itself, if the replicas can elect another."""


@dataclass(frozen=True, slots=True)
class PoolerEndpoint:
    service: str  # `rw` or `ro`
    pod: str
    address: str
    node: str
    ready: bool


@dataclass(frozen=True, slots=True)
class Reachability:
    accepts: bool  # whether the latest probe connected
    silent_probes: int  # in a row


def record_probes(before: Mapping[str, Reachability], results: Mapping[str, ProbeResult]) -> dict[str, Reachability]:
    """Return each Pod's reachability after one round of probes.

    A Pod that has never accepted a probe has no entry, because a NetworkPolicy may be the cause. A refusal comes from a
    live node, whose kubelet reports the Pod's readiness.
    """
    return {
        pod: Reachability(result == "accepted", before[pod].silent_probes + 1 if result == "silent" else 0)
        for pod, result in results.items()
        if result == "accepted" or pod in before
    }


def lost_poolers(
    endpoints: Sequence[PoolerEndpoint], reachability: Mapping[str, Reachability], *, node: str, has_majority: bool
) -> list[tuple[PoolerEndpoint, PoolerEndpoint]]:
    """Return each Pod to remove, with a Pod that stays in its Service.

    `node` is the primary's node, and `has_majority` is whether enough replicas answer its heartbeats to form one.
    """
    ready = [e for e in endpoints if e.ready and e.pod in reachability]
    answering = [e for e in ready if reachability[e.pod].accepts]
    is_connected = has_majority or any(e.node != node for e in answering)
    lost = []
    for endpoint in ready:
        silent = reachability[endpoint.pod].silent_probes
        # A write pooler that is separated from the primary is useless on either side. A read pooler is not.
        is_lost = (
            silent >= SILENT_PROBES if is_connected else endpoint.service == "rw" and silent >= SILENT_PROBES_ALONE
        )
        survivor = next((e for e in answering if e.service == endpoint.service), None)
        if is_lost and survivor is not None:
            lost.append((endpoint, survivor))
    return lost
