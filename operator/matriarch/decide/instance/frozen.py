"""When PostgreSQL of a standby counts as frozen: it takes no connections, so nobody new reads there, and it could not
be promoted.

Who is connected, the agent too, and the WAL receiver go on without the postmaster. So a connection is begun now and
then, for which it has to run. Only that it does not run at all is a sign: one that is slow, full of clients or short of
a processor runs, or is about to; and a session that waits at its login, as for a lock of the replay, is none of its.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

SECOND = 1_000_000_000

KNOCK_EVERY = 5 * SECOND
FROZEN_AFTER = 5 * SECOND
"""More than a primary gets (`canary.DEADLINE`), for no client waits for its commits."""
LONGEST_GAP = 2 * SECOND
"""No more than that counts between two looks: the whole machine may have stood still."""
BELIEVED_FOR = 30 * SECOND
"""What a replica says of itself counts for so long at the primary, unless it takes it back. It says it every three
seconds, and less often while it waits for an answer of PostgreSQL."""


@dataclass(frozen=True, slots=True)
class ProbeAttempt:
    """A connection that waits for the postmaster. Instants are boot-time ns.

    `turns`: which process that is, and how often it had run before. `since`: from then on until now it did not run.
    """

    turns: tuple[int, int]
    since: int
    seen: int


def looked(knock: ProbeAttempt, turns: tuple[int, int] | None, now: int) -> ProbeAttempt | None:
    """After another look; None when it ran. `turns`: None also while it waits for nothing but a processor."""
    if turns != knock.turns:
        return None
    return replace(knock, seen=now, since=knock.since + max(0, now - knock.seen - LONGEST_GAP))


def frozen_since(knock: ProbeAttempt | None) -> int:
    """0 while it is not."""
    return knock.since if knock is not None and knock.seen - knock.since >= FROZEN_AFTER else 0
