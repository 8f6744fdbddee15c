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
    """Agent → heartbeat: the whole state, sent on every change. The heartbeat goes on with the last one it got.

    As a holder it beats every 200 ms to every peer that has an address and, while `fence` is set, moves the
    supervisor's deadline to T_fence after the instant at which the k-th newest answered beat was *sent* to a voter,
    or after `lease_renewed`, whichever is later. As a voter it answers the beats of `holder` at `epoch` unless
    `promised` is above the beat's epoch: then it still answers, with the promise and without granting a peer lease.
    """

    sequence: int
    role: Role
    me: Member
    epoch: int = 0
    holder: Member | None = None
    voters: tuple[Member, ...] = ()
    k: int = 0
    addresses: Mapping[str, str] = field(default_factory=dict)  # instance → IP, all peers
    promised: int = 0
    fence: bool = False  # the deadline counts (not in mode alone, postgres runs as primary)
    fenced: int = 0  # epoch at which this holder said "fenced"; carried in beats and answers
    lease_renewed: int | None = None  # when the request of the last successful Lease renewal was sent
    no_voters: bool = False  # the holder's renewals say that no voter answers
    flush_lsn: int = 0  # carried in beats, for status only
    by_lease: bool = False  # also, or with k 0 only, the Lease must have been renewed within ASYNC_FENCE


@dataclass(frozen=True, slots=True)
class PeerView:
    """What this process knows of one peer by its own eyes."""

    instance: str
    heard: int | None = None  # last authentic packet of any kind
    answered: int | None = None  # holder's side: when the newest answered beat was sent
    promised: int = 0  # highest promise heard from it
    fenced: int = 0  # highest "fenced" epoch heard from it
    presence: Literal["unknown", "connected", "closed", "refused"] = "unknown"
    # `closed`: its PID 1's socket ended by FIN or RST after it was connected; `refused`: and two connects after
    # that were refused or unreachable: the PID namespace is gone while its kernel answers
    closed_at: int | None = None
    epoch: int = 0  # highest epoch heard from it: the way in which a deposed holder learns without the API


@dataclass(frozen=True, slots=True)
class HeartbeatView:
    """Heartbeat → agent: what was heard, and the sequence of the state that is in force."""

    sequence: int
    started: int = 0  # when this heartbeat process began to listen: silence is counted from here at the earliest
    peers: tuple[PeerView, ...] = ()
    granted_until: int | None = None  # voter's side: when the peer lease that it gave the holder runs out
    granted_epoch: int = 0
    deadline: int | None = None  # holder's side: the deadline that the supervisor was last given
    promise_heard: int = 0  # the highest promise in any answer


_VIEW = tuple(f.name for f in fields(HeartbeatView))
_PEER = tuple(f.name for f in fields(PeerView))
MAX_MESSAGE = 65536  # bytes; nine instances need about two thousand


def encode_state(state: HeartbeatState) -> bytes:
    return json.dumps(asdict(state), separators=(",", ":")).encode()


def state_of(message: dict[str, Any]) -> HeartbeatState:
    """Raises ValueError when `message` is no HeartbeatState."""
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
        raise ValueError("not a HeartbeatState: a number is none or out of range")
    if not isinstance(state.by_lease, bool):
        raise ValueError("not a HeartbeatState: what the fence counts by is unknown")
    if state.role not in {"holder", "voter", "none"} or not isinstance(state.addresses, dict):
        raise ValueError("not a HeartbeatState: the role is unknown or the addresses are none")
    members = (state.me, *state.voters, *([state.holder] if state.holder is not None else []))
    names = [text for member in members for text in (member.instance, member.incarnation)]
    if not all(_is_name(text) for text in (*names, *state.addresses, *state.addresses.values())):
        raise ValueError("not a HeartbeatState: a name or address is not short plain text")
    return state


def _is_name(text: object) -> bool:
    return isinstance(text, str) and text.isascii() and len(text) <= MAX_NAME


def view_fields(view: HeartbeatView, at: int) -> dict[str, Any]:
    """`at`: the boot-time instant at which the view was true."""
    # not asdict, which copies deeply: this runs for every beat
    peers = [{name: getattr(peer, name) for name in _PEER} for peer in view.peers]
    return {"at": at, **{name: getattr(view, name) for name in _VIEW}, "peers": peers}


def decode_view(raw: bytes) -> tuple[HeartbeatView, int]:
    """The view, and when it was true. Raises ValueError when `raw` is no HeartbeatView."""
    try:
        message = json.loads(raw)
        at = int(message.pop("at"))
        return HeartbeatView(**{**message, "peers": tuple(PeerView(**peer) for peer in message["peers"])}), at
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"not a HeartbeatView: {error}") from error
