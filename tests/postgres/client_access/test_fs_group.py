"""PostgreSQL starts after the kubelet has applied `fsGroup` to every file of the Pod's volumes."""

from __future__ import annotations

import stat

from tests.postgres.pgbox import Box, Member, wait_streaming


def apply_fs_group(member: Member) -> None:
    for root in (member.paths.volume, member.paths.run):
        for path in (root, *root.rglob("*")):
            path.chmod(path.stat().st_mode | (0o770 | stat.S_ISGID if path.is_dir() else 0o660))


async def test_a_primary_and_its_standby_start_and_stream(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    for member in (standby, primary):
        assert await member.server.lifecycle.stop("fast")
        apply_fs_group(member)
    await primary.server.lifecycle.start_primary()
    await standby.server.lifecycle.start_standby(standby.upstream(primary))
    await wait_streaming(primary, standby)
