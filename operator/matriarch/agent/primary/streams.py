"""Convert the primary's WAL senders into the inputs of the decision functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from matriarch.agent.postgres.facts import WalSender
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import Stream
from matriarch.postgres.conninfo import STREAM_ROLE


def streams_of(senders: Iterable[WalSender], flushed: int) -> list[Stream]:
    """Return the streams of the `senders` that are members. `flushed` is this primary's flush LSN."""
    return [
        Stream(member, s.state == "streaming", max(0, flushed - s.flush_lsn))
        for s in senders
        if s.role == STREAM_ROLE and (member := Member.parse(s.application_name)) is not None
    ]


class ReplicaAddresses(Mapping[str, str]):
    """Map an application name to the only address it may stream from: its instance's Pod, for any incarnation."""

    def __init__(self, addresses: Mapping[str, str]) -> None:
        self._addresses = addresses

    def __getitem__(self, name: str) -> str:
        member = Member.parse(name)
        if member is None:
            raise KeyError(name)
        return self._addresses[member.instance]

    def __iter__(self) -> Iterator[str]:
        return iter(self._addresses)

    def __len__(self) -> int:
        return len(self._addresses)
