"""The heartbeat protocol without I/O: what to send, which packets to trust, and which peer leases were granted.

The methods take the time `now` (boot-time ns) and return packets, which `main.py` sends. Replay protection needs no
shared clock. Each process has a random session and numbers its packets, and each packet echoes the newest one from its
receiver. A new session is trusted only if it echoes a packet sent after the previous session was accepted. A recorded
packet therefore counts at most once.
"""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass, field

from matriarch.agent.clock import MILLISECOND
from matriarch.agent.heartbeat.datagrams import SESSION_BYTES, Kind, Packet
from matriarch.agent.heartbeat.deadline import Deadline, entitled_until, next_deadline
from matriarch.agent.heartbeat.messages import HeartbeatState, HeartbeatView, PeerView
from matriarch.decide.ha.election import SUSPECT, T_FENCE
from matriarch.decide.ha.member import Member

BEAT_INTERVAL = 200 * MILLISECOND
PROBE_INTERVAL = 500 * MILLISECOND
"""The longest interval between packets of two members that are not the primary."""
_EARLY_PROBE_MARGIN = 150 * MILLISECOND
"""One member of each pair may probe this much earlier, so that the probe shares a wake-up with a heartbeat answer."""
_REPEATS = (0, 20 * MILLISECOND, 60 * MILLISECOND)
"""A new fence or promise is sent three times in quick succession, because a lost packet would cost a whole interval."""
MISSED = BEAT_INTERVAL + 100 * MILLISECOND
_MISSED = (MISSED, SUSPECT)
"""Ages of a peer's last packet at which the agent is notified: after one and after five missed heartbeats."""
_SILENT = (SUSPECT,)
"""The same for a peer that only probes. Its normal interval would otherwise look like a missed heartbeat."""
_NONE = bytes(SESSION_BYTES)
_MAX_PENDING_BEATS = 64  # heartbeats per peer for which an answer is still accepted: 12 s, far beyond T_fence
_CHALLENGE_INTERVAL = 20 * MILLISECOND  # minimum interval between answers to an unknown session


@dataclass(slots=True)
class Peer:
    """What this process knows about one other instance."""

    instance: str
    address: str = ""
    session: bytes = b""  # matches no session until the first one is accepted
    number: int = 0
    accepted_at: int = 0  # the local packet number at the time the session was accepted
    challenged: int = 0
    heard: int | None = None
    answered: int | None = None
    promised: int = 0
    fenced: int = 0
    epoch: int = 0
    stepped_down: bool = False
    probed: int = 0
    missed: int = 0  # how many of the silence thresholds have been reported
    sent: OrderedDict[int, tuple[int, int]] = field(default_factory=OrderedDict)  # number → (send time, epoch)


@dataclass(frozen=True, slots=True)
class OutgoingPacket:
    """A packet to send to `address`. `key` is the key to sign it with, or None for the current one."""

    packet: Packet
    address: str
    key: bytes | None = None


class FailureDetector:
    """The protocol state of one heartbeat process. `session` must be random and unique to the process."""

    def __init__(self, session: bytes, started: int) -> None:
        self._session = session
        self._number = 0
        self._state: HeartbeatState | None = None
        self._peers: dict[str, Peer] = {}
        self._next_beat = started
        self._repeats: list[int] = []
        self._answered: dict[Member, int] = {}
        self.deadline: Deadline | None = None
        self._started = started
        self._granted_until: int | None = None
        self._granted_epoch = 0
        self.changed = False
        """Whether the agent should be notified now. The caller resets it."""

    @property
    def state(self) -> HeartbeatState | None:
        return self._state

    @property
    def enforces_deadline(self) -> bool:
        """Whether the supervisor must be given a fencing deadline."""
        state = self._state
        return state is not None and self._is_leading(state) and state.fence

    def apply(self, state: HeartbeatState, now: int) -> None:
        """Apply the agent's state. It is in force when this returns."""
        before = self._state
        self._state = state
        for instance, address in state.addresses.items():
            if instance != state.me.instance:
                self._peers.setdefault(instance, Peer(instance)).address = address
        for instance in [i for i in self._peers if i not in state.addresses]:
            self._peers[instance].address = ""
        if before is None or (before.epoch, before.role) != (state.epoch, state.role):
            self._answered.clear()
            self._next_beat = now
        if before is None or before.fenced < state.fenced or before.promised < state.promised:
            self._repeats = [now + wait for wait in _REPEATS]
        self._move_deadline(now)
        self.changed = True

    def due(self) -> int:
        """Return the time at which `tick` next has work."""
        waits = [*self._repeats]
        waits += [age for p in self._peers.values() if (age := self._notify_at(p)) is not None]
        if self._state is not None and self._is_leading(self._state):
            waits.append(self._next_beat)
        else:
            waits += [_last_contact(p) + PROBE_INTERVAL for p in self._peers.values() if p.address]
        return min(waits, default=self._next_beat)

    def _notify_at(self, peer: Peer) -> int | None:
        """Return when the agent must next be notified that `peer` is silent, or None if no notification is left."""
        state = self._state
        beats = state is None or self._is_leading(state) or (state.holder and state.holder.instance) == peer.instance
        ages = _MISSED if beats else _SILENT
        return peer.heard + ages[peer.missed] if peer.heard is not None and peer.missed < len(ages) else None

    def tick(self, now: int) -> list[OutgoingPacket]:
        for peer in self._peers.values():
            while (at := self._notify_at(peer)) is not None and now >= at:
                peer.missed += 1
                self.changed = True
        repeat = any(now >= at for at in self._repeats)
        self._repeats = [at for at in self._repeats if at > now]
        beat = now >= self._next_beat
        if beat:
            # If this tick is more than an interval late, the missed heartbeats are skipped.
            self._next_beat = max(self._next_beat + BEAT_INTERVAL, now + BEAT_INTERVAL // 2)
        state = self._state
        if state is None:
            return []
        peers = [p for p in self._peers.values() if p.address]
        if self._is_leading(state):
            return [self._beat(state, peer, now) for peer in peers] if beat or repeat else []
        return [self._probe(state, peer, now) for peer in peers if repeat or now >= self._probe_due(state, peer)]

    @staticmethod
    def _probe_due(state: HeartbeatState, peer: Peer) -> int:
        # A heartbeat wakes both members at once. Only one probes early, or each would also have to answer the other.
        return _last_contact(peer) + PROBE_INTERVAL - (_EARLY_PROBE_MARGIN if state.me.instance < peer.instance else 0)

    def receive(self, packet: Packet, address: str, key: bytes, now: int) -> list[OutgoingPacket]:
        """Process an authenticated packet from `address` that was signed with `key`, and return the replies."""
        state = self._state
        if state is None or packet.receiver != state.me.instance or packet.sender == state.me.instance:
            return []
        peer = self._peers.setdefault(packet.sender, Peer(packet.sender))
        if packet.session == peer.session:
            if packet.number <= peer.number:
                return []
        elif packet.echo_session == self._session and packet.echo_number > peer.accepted_at:
            self._accept_session(peer, packet)
        else:
            return self._challenge(state, peer, packet, now=now, to=(address, key))
        new_session = peer.number == 0
        peer.number = packet.number
        self._update_peer(peer, packet, now)
        if packet.kind == Kind.ANSWER:
            self._take_answer(state, peer, packet, now)
            # The peer does not know this session yet. Introduce it now instead of waiting for the next heartbeat.
            if new_session and peer.address:
                return [self._beat(state, peer, now) if self._is_leading(state) else self._probe(state, peer, now)]
            return []
        granted = packet.kind == Kind.BEAT and self._grants(state, packet)
        if granted:
            # Extending a running peer lease needs no notification, because a promise first fetches all grants
            # (`HeartbeatClient.in_force`).
            extends_lease = packet.epoch == self._granted_epoch and now < (self._granted_until or 0)
            self.changed = self.changed or not extends_lease
            self._granted_until = now + T_FENCE
            self._granted_epoch = packet.epoch
        return [OutgoingPacket(self._packet(state, Kind.ANSWER, peer, granted=granted), address, key)]

    def view(self, sequence: int) -> HeartbeatView:
        """Return the view for the agent, without the presence state from `presence.py`."""
        return HeartbeatView(
            sequence=sequence,
            started=self._started,
            peers=tuple(
                PeerView(
                    p.instance,
                    heard=p.heard,
                    answered=p.answered,
                    promised=p.promised,
                    fenced=p.fenced,
                    epoch=p.epoch,
                    stepped_down=p.stepped_down,
                )
                for p in self._peers.values()
            ),
            granted_until=self._granted_until,
            granted_epoch=self._granted_epoch,
            deadline=self.deadline.at if self.deadline is not None and self.enforces_deadline else None,
            promise_heard=max((p.promised for p in self._peers.values()), default=0),
        )

    def heard(self, instance: str) -> int | None:
        peer = self._peers.get(instance)
        return peer.heard if peer is not None else None

    @staticmethod
    def _is_leading(state: HeartbeatState) -> bool:
        return state.role == "holder" and state.fenced < state.epoch

    @staticmethod
    def _grants(state: HeartbeatState, beat: Packet) -> bool:
        """Return whether to grant a peer lease for `beat`.

        A voter grants one only to the primary that it follows, at the epoch that it knows, if it has promised no higher
        epoch and the primary has not reported "fenced". In every other case the answer reports the voter's state and
        grants nothing.
        """
        return (
            state.role == "voter"
            and state.holder == Member(beat.sender, beat.incarnation)
            and beat.epoch == state.epoch
            and state.promised <= beat.epoch
            and beat.fenced < beat.epoch
        )

    def _take_answer(self, state: HeartbeatState, peer: Peer, response: Packet, now: int) -> None:
        sent = peer.sent.get(response.echo_number) if response.echo_session == self._session else None
        if sent is None or not response.granted or not self._is_leading(state):
            return
        at, epoch = sent
        if epoch != state.epoch:
            return  # granted for an older epoch
        member = Member(response.sender, response.incarnation)
        self._answered[member] = max(at, self._answered.get(member, 0))
        peer.answered = max(at, peer.answered or 0)
        self._move_deadline(now)

    def _move_deadline(self, now: int) -> None:
        state = self._state
        if state is None or not self.enforces_deadline:
            return
        until = entitled_until(state.voters, state.k, self._answered, state.lease_renewed, by_lease=state.by_lease)
        before = self.deadline
        self.deadline = next_deadline(self.deadline, state.epoch, until)
        if before is None or before.at <= now:
            self.changed = True  # a new primary is waiting for its first deadline in the future

    def _accept_session(self, peer: Peer, packet: Packet) -> None:
        peer.session = packet.session
        peer.number = 0
        peer.accepted_at = self._number

    def _challenge(
        self, state: HeartbeatState, peer: Peer, packet: Packet, *, now: int, to: tuple[str, bytes]
    ) -> list[OutgoingPacket]:
        """Ignore a packet that is not known to be fresh, and answer it so that its sender can prove freshness."""
        if now < peer.challenged + _CHALLENGE_INTERVAL:
            return []
        peer.challenged = now
        response = self._packet(state, Kind.ANSWER, peer, echo=(packet.session, packet.number))
        return [OutgoingPacket(response, *to)]

    def _update_peer(self, peer: Peer, packet: Packet, now: int) -> None:
        has_changed = packet.promised > peer.promised or packet.fenced > peer.fenced or packet.epoch > peer.epoch
        has_returned = peer.heard is None or peer.missed > 0
        self.changed = self.changed or has_changed or has_returned
        peer.heard = now
        peer.missed = 0
        peer.promised = max(peer.promised, packet.promised)
        peer.fenced = max(peer.fenced, packet.fenced)
        peer.stepped_down = packet.stepped_down
        peer.epoch = max(peer.epoch, packet.epoch)

    def _beat(self, state: HeartbeatState, peer: Peer, now: int) -> OutgoingPacket:
        packet = self._packet(state, Kind.BEAT, peer)
        peer.sent[packet.number] = (now, state.epoch)
        if len(peer.sent) > _MAX_PENDING_BEATS:
            peer.sent.popitem(last=False)
        return OutgoingPacket(packet, peer.address)

    def _probe(self, state: HeartbeatState, peer: Peer, now: int) -> OutgoingPacket:
        peer.probed = now
        return OutgoingPacket(self._packet(state, Kind.PROBE, peer), peer.address)

    def _packet(
        self,
        state: HeartbeatState,
        kind: Kind,
        peer: Peer,
        *,
        granted: bool = False,
        echo: tuple[bytes, int] | None = None,
    ) -> Packet:
        self._number += 1
        echo_session, echo_number = echo if echo is not None else (peer.session or _NONE, peer.number)
        return Packet(
            kind=kind,
            sender=state.me.instance,
            incarnation=state.me.incarnation,
            receiver=peer.instance,
            session=self._session,
            number=self._number,
            echo_session=echo_session,
            echo_number=echo_number,
            epoch=state.epoch,
            promised=state.promised,
            fenced=state.fenced,
            flush_lsn=state.flush_lsn,
            granted=granted,
            no_voters=state.no_voters,
            stepped_down=state.holder == state.me and state.role == "none",
        )


def _last_contact(peer: Peer) -> int:
    """Return when `peer` was last heard from or probed."""
    return max(peer.heard or 0, peer.probed)
