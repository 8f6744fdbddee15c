"""The messages between the agent and the heartbeat process, and their JSON encoding.

All instants are CLOCK_BOOTTIME nanoseconds of this machine, and are never compared with another machine's. None means
never. The decoders raise ValueError for anything unexpected.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields
from typing import Any, Literal

from matriarch.agent.heartbeat.datagrams import MAX_NAME
from matriarch.decide.ha.member import Member

Role = Literal["holder", "voter", "none"]


@dataclass(frozen=True, slots=True)
class HeartbeatState:
    """The agent's complete state, sent to the heartbeat process on every change. The last one received stays in force.

    In the role `holder`, the process sends a heartbeat every 200 ms to every peer with an address. While `fence` is
    set, it also extends the supervisor's deadline to T_fence after the later of two times: `lease_renewed`, and when
    the k-th newest heartbeat that a voter answered was *sent*.

    In the role `voter`, it grants a peer lease for each heartbeat of `holder` at `epoch`. If `promised` is above the
    heartbeat's epoch, it answers with the promise and grants no lease.
    """

    sequence: int
    role: Role
    me: Member
    epoch: int = 0
    holder: Member | None = None
    voters: tuple[Member, ...] = ()
    k: int = 0
    addresses: Mapping[str, str] = field(default_factory=dict)  # instance → IP, for all peers
    promised: int = 0
    fence: bool = False  # enforce the deadline (PostgreSQL runs as primary, and the mode is not `alone`)
    fenced: int = 0  # the epoch at which this member reported "fenced"; sent in heartbeats and answers
    lease_renewed: int | None = None  # when the request of the last successful Lease renewal was sent
    no_voters: bool = False  # the primary's renewals report that no voter answers
    flush_lsn: int = 0  # sent in heartbeats, for status only
    by_lease: bool = False  # also require a Lease renewal within ASYNC_FENCE; with k = 0, require only that


@dataclass(frozen=True, slots=True)
class PeerView:
    """What this process has directly observed of one peer."""

    instance: str
    heard: int | None = None  # when the last authentic packet of any kind arrived
    answered: int | None = None  # on the primary: when the newest answered heartbeat was sent
    promised: int = 0  # the highest promise that it reported
    fenced: int = 0  # the highest epoch for which it reported "fenced"
    presence: Literal["unknown", "connected", "closed", "refused"] = "unknown"
    # `closed`: an established connection to its PID 1 ended with FIN or RST. `refused`: in addition, two later
    # connection attempts were refused or unreachable, so the PID namespace is gone while the node's kernel responds.
    closed_at: int | None = None
    epoch: int = 0  # the highest epoch that it reported; a deposed primary finds out this way without the API server
    stepped_down: bool = False  # it holds the Lease of `epoch`, and lets another member be elected


@dataclass(frozen=True, slots=True)
class HeartbeatView:
    """The heartbeat process's report to the agent: what it has observed, and the sequence of the state in force."""

    sequence: int
    started: int = 0  # when this heartbeat process started listening; silence is never counted from earlier
    peers: tuple[PeerView, ...] = ()
    granted_until: int | None = None  # on a voter: when the peer lease granted to the primary expires
    granted_epoch: int = 0
    deadline: int | None = None  # on the primary: the deadline last sent to the supervisor
    promise_heard: int = 0  # the highest promise reported by any peer


_VIEW = tuple(f.name for f in fields(HeartbeatView))
_PEER = tuple(f.name for f in fields(PeerView))
MAX_MESSAGE = 65536  # bytes; nine instances need about two thousand


def encode_state(state: HeartbeatState) -> bytes:
    return json.dumps(asdict(state), separators=(",", ":")).encode()


def parse_state(message: dict[str, Any]) -> HeartbeatState:
    """Parse a message from the agent. Raises ValueError if it is not a valid HeartbeatState."""
    try:
        holder = message["holder"]
        parts = {
            "me": Member(**message["me"]),
            "holder": Member(**holder) if holder is not None else None,
            "voters": tuple(Member(**voter) for voter in message["voters"]),
        }
        state = HeartbeatState(**{**message, **parts})
    except (KeyError, TypeError) as error:
        raise ValueError(f"not a HeartbeatState: {error}") from error
    numbers = (state.sequence, state.epoch, state.k, state.promised, state.fenced, state.flush_lsn)
    optional = [state.lease_renewed] if state.lease_renewed is not None else []
    if not all(type(n) is int and 0 <= n < 2**63 for n in (*numbers, *optional)):
        raise ValueError("not a HeartbeatState: a numeric field is not an integer or is out of range")
    if not isinstance(state.by_lease, bool):
        raise ValueError("not a HeartbeatState: by_lease is not a boolean")
    if state.role not in {"holder", "voter", "none"} or not isinstance(state.addresses, dict):
        raise ValueError("not a HeartbeatState: the role is unknown or the addresses are not a mapping")
    members = (state.me, *state.voters, *([state.holder] if state.holder is not None else []))
    names = [text for member in members for text in (member.instance, member.incarnation)]
    if not all(_is_name(text) for text in (*names, *state.addresses, *state.addresses.values())):
        raise ValueError("not a HeartbeatState: a name or address is not short plain text")
    return state


def _is_name(text: object) -> bool:
    return isinstance(text, str) and text.isascii() and len(text) <= MAX_NAME


def view_fields(view: HeartbeatView, at: int) -> dict[str, Any]:
    """Serialize a view. `at` is the boot time at which it was taken."""
    # This runs on every heartbeat, so avoid asdict, which makes a deep copy.
    peers = [{name: getattr(peer, name) for name in _PEER} for peer in view.peers]
    return {"at": at, **{name: getattr(view, name) for name in _VIEW}, "peers": peers}


def decode_view(raw: bytes) -> tuple[HeartbeatView, int]:
    """Return the view and the time at which it was taken. Raises ValueError if `raw` is not a valid HeartbeatView."""
    try:
        message = json.loads(raw)
        at = int(message.pop("at"))
        return HeartbeatView(**{**message, "peers": tuple(PeerView(**peer) for peer in message["peers"])}), at
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"not a HeartbeatView: {error}") from error
