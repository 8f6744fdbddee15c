"""Keep the memory of the instance's and the pooler's agent level. Both run for months, and reconnect in bursts."""

from asyncio import sslproto

from matriarch.agent.ticks import sleep_aligned
from matriarch.common.heap import release_free_memory, share_one_heap

TLS_BUFFER = 32 * 1024
"""Read buffer per TLS connection, in bytes. With asyncio's default of 256 KiB, the buffers took 2 to 6 MiB.

A failed connection keeps its buffer until the garbage collector finds it.
"""


def configure_memory() -> None:
    """Call this before any thread starts."""
    share_one_heap()
    sslproto.SSLProtocol.max_size = TLS_BUFFER


async def trim_heap() -> None:
    """The heap fragments slowly while its live size stays level, and glibc by itself releases only the top."""
    while True:
        await sleep_aligned(30.0)
        await release_free_memory()
