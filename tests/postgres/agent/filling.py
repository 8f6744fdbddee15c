"""Ways to fill a member's volume."""

import os

from matriarch.agent.volume.ballast import Ballast

INSERT = "INSERT INTO big SELECT repeat('x', 4000) FROM generate_series(1, {rows})"
SORT = "SELECT count(*) FROM (SELECT repeat('x', 1000) || g FROM generate_series(1, {rows}) g ORDER BY 1) sorted"


def fill_volume(member, *, leave):
    _, free, _ = Ballast(member.paths.volume).measure()
    with (member.paths.volume / "unrelated").open("ab") as file:
        os.posix_fallocate(file.fileno(), file.tell(), free - leave)
