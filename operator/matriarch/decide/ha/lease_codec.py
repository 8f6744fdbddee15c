"""Serialize the Lease state, and convert it to and from the Kubernetes object.

The state is stored in an annotation, and each member keeps the same text on its volume. Fields that older agents do not
know are written only when they are set. A state that cannot be parsed is never acted upon.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from matriarch.decide.ha.lease import CleanStop, LeaseState, Loss, Mode, Promotion, RestoreHold, Stall
from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster.site import encode_site, parse_site
from matriarch.postgres.timeline import Switch, WalPosition

ANNOTATION = "matriarch.dev/state"
_MODES: dict[str, Mode] = {"alone": "alone", "async": "async", "quorum": "quorum", "follow": "follow"}
_WAL_POSITIONS = re.compile(r',"(?:wal":\[[\d,]+\]|voterWal":\[(?:\[[^][]*\],?)+\])')


def encode(state: LeaseState) -> str:
    """Return the state as one line of JSON with sorted keys, so that equal states have equal text."""
    doc: dict[str, Any] = {
        "epoch": state.epoch,
        "holder": _member(state.holder),
        "bootstrap": state.bootstrap,
        "mode": state.mode,
        "voters": [_member(m) for m in state.voters],
        "k": state.k,
        "nonce": state.nonce,
        "systemIdentifier": state.system_identifier,
        "opened": state.opened,
        "lineage": [[s.timeline, s.parent, s.lsn] for s in state.lineage],
        "claimed": state.claimed,
        "promoting": state.promoting and [state.promoting.timeline, state.promoting.parent, state.promoting.lsn],
        "heir": _member(state.switchover_target),
        "cleanStop": state.clean_stop and [state.clean_stop.timeline, state.clean_stop.lsn],
        "leaving": list(state.leaving),
        "noVoters": state.no_voters,
    }
    if state.site is not None:
        doc["site"] = encode_site(state.site)
    # Omit these keys when unset: an older agent that does not know them must find the text that it would write itself.
    if state.wal is not None:
        doc["wal"] = [state.wal.timeline, state.wal.lsn]
    if state.voter_wal:
        doc["voterWal"] = [[m.instance, m.incarnation, *_position(p)] for m, p in state.voter_wal]
    if (loss := state.loss) is not None:
        ends = [*_position(loss.wal), *_position(loss.position)]
        doc["loss"] = [loss.epoch, loss.holder.instance, loss.holder.incarnation, *ends]
        if loss.forced:
            doc["forced"] = True  # a separate key, because older agents expect a `loss` list of fixed length
    if state.revision:
        doc["revision"] = state.revision
    if state.filling is not None:
        doc["filling"] = [state.filling.restore, state.filling.done, *([state.filling.epoch] if state.epoch else [])]
    if state.replaced:
        doc["replaced"] = list(state.replaced)
    if (stall := state.stall) is not None:
        doc["stall"] = [stall.epoch, stall.at, stall.count, stall.cause]
    if state.cause:
        doc["cause"] = state.cause
    return json.dumps(doc, sort_keys=True, separators=(",", ":"))


def decode(text: str) -> LeaseState:
    """Parse the output of `encode`. Raise ValueError for any other text, so that it is never acted upon."""
    try:
        doc = json.loads(text)
        return LeaseState(
            epoch=int(doc["epoch"]),
            holder=_parse(doc["holder"]),
            bootstrap=str(doc["bootstrap"]),
            mode=_MODES[doc["mode"]],
            voters=tuple(Member(*m) for m in doc["voters"]),
            k=int(doc["k"]),
            nonce=str(doc["nonce"]),
            system_identifier=str(doc["systemIdentifier"]),
            opened=bool(doc["opened"]),
            lineage=tuple(Switch(*map(int, switch)) for switch in doc["lineage"]),
            claimed=int(doc["claimed"]),
            promoting=Promotion(*map(int, doc["promoting"])) if doc["promoting"] else None,
            switchover_target=_parse(doc["heir"]),
            clean_stop=CleanStop(*map(int, doc["cleanStop"])) if doc["cleanStop"] else None,
            leaving=tuple(map(str, doc["leaving"])),
            no_voters=bool(doc["noVoters"]),
            site=parse_site(doc.get("site")),
            wal=WalPosition(*map(int, doc["wal"])) if doc.get("wal") else None,
            voter_wal=tuple((Member(*v[:2]), WalPosition(*map(int, v[2:]))) for v in doc.get("voterWal") or ()),
            loss=_parse_loss(doc.get("loss"), forced=bool(doc.get("forced"))),
            revision=int(doc.get("revision") or 0),
            filling=_parse_filling(doc.get("filling"), int(doc["epoch"])),
            replaced=tuple(map(str, doc.get("replaced") or ())),
            stall=Stall(int(stall[0]), int(stall[1]), int(stall[2]), str(stall[3]))
            if (stall := doc.get("stall"))
            else None,
            cause=str(doc.get("cause") or ""),
        )
    except (KeyError, IndexError, TypeError, ValueError) as e:
        raise ValueError(f"the Lease's state can't be read: {e}") from e


def text_without_wal_positions(text: str) -> str:
    """Remove the positions that advance with every renewal from the output of `encode`, without parsing it."""
    return _WAL_POSITIONS.sub("", text)


def _member(member: Member | None) -> list[str] | None:
    return None if member is None else [member.instance, member.incarnation]


def _position(position: WalPosition) -> tuple[int, int]:
    return position.timeline, position.lsn


def _parse_loss(value: list[Any] | None, *, forced: bool) -> Loss | None:
    if value is None:
        return None
    epoch, instance, incarnation, *ends = value
    timeline, lsn, own_timeline, own_lsn = map(int, ends)
    holder = Member(str(instance), str(incarnation))
    return Loss(int(epoch), holder, WalPosition(timeline, lsn), WalPosition(own_timeline, own_lsn), forced)


def _parse_filling(value: list[Any] | None, epoch: int) -> RestoreHold | None:
    """Parse a Restore's hold. Return None if it belongs to another epoch, which makes it void."""
    if not value:
        return None
    hold = RestoreHold(str(value[0]), bool(value[1]), int(value[2]) if len(value) > 2 else 0)
    return hold if hold.epoch == epoch else None


def _parse(value: list[str] | None) -> Member | None:
    return None if value is None else Member(*value)


@dataclass(frozen=True, slots=True)
class LeaseRead:
    """A Lease as read from the API server, with the resourceVersion that a compare-and-swap must name."""

    state: LeaseState
    resource_version: str
    renew_time: str = ""
    manifest: Mapping[str, Any] = field(default_factory=dict, compare=False, hash=False)


def from_manifest(manifest: Mapping[str, Any]) -> LeaseRead:
    """Parse a Lease object. Raise ValueError if it has no readable state."""
    meta = manifest["metadata"]
    text = (meta.get("annotations") or {}).get(ANNOTATION)
    if text is None:
        raise ValueError(f"Lease {meta.get('name')} has no annotation {ANNOTATION}")
    return LeaseRead(
        decode(text), meta["resourceVersion"], (manifest.get("spec") or {}).get("renewTime") or "", manifest
    )


def to_manifest(
    state: LeaseState,
    *,
    cluster: str,
    namespace: str,
    renew_time: str,
    labels: Mapping[str, str],
    resource_version: str,
) -> dict[str, Any]:
    """Return the Lease object to write, or to create if `resource_version` is empty.

    `renew_time` is an RFC 3339 timestamp with microseconds.
    """
    meta: dict[str, Any] = {
        "name": cluster,
        "namespace": namespace,
        "labels": dict(labels),
        "annotations": {ANNOTATION: encode(state)},
    }
    if resource_version:
        meta["resourceVersion"] = resource_version
    spec: dict[str, Any] = {
        "leaseTransitions": state.epoch,
        "leaseDurationSeconds": 2 if state.mode == "quorum" else 15,
        "renewTime": renew_time,
    }
    if state.holder is not None:
        spec["holderIdentity"] = state.holder.instance
    return {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": meta, "spec": spec}
