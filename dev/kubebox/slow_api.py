"""Delay the API server's responses to Pods.

Pods are redirected to a TCP proxy in this process. A request takes effect at once, but its response is late, and so
are watch events. TLS handshakes are not delayed. Open connections are reset when the fault begins and when it ends.
The kubelets, the controllers and clients on the host are not affected.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from dev.host import run
from dev.kubebox.names import Cluster

API_PORT = 6443
TLS_APPLICATION_DATA = b"\x17\x03\x03"
CHAINS = ("slow_api_redirect", "slow_api_reset")


@dataclass(slots=True)
class DelayingProxy:
    upstream: tuple[str, int]
    delay_range: tuple[float, float]
    delayed: Counter[str] = field(default_factory=Counter)  # chunks that were delayed, by client address

    @contextlib.contextmanager
    def listening(self, address: str) -> Iterator[int]:
        """Serve in a thread, and yield the port."""
        stop = threading.Event()
        with socket.create_server((address, 0)) as listener:
            thread = threading.Thread(target=lambda: asyncio.run(self._serve(listener, stop)), daemon=True)
            thread.start()
            try:
                yield listener.getsockname()[1]
            finally:
                stop.set()
                thread.join(timeout=10)

    async def _serve(self, listener: socket.socket, stop: threading.Event) -> None:
        with contextlib.closing(await asyncio.start_server(self._accept, sock=listener)):
            await asyncio.to_thread(stop.wait)

    async def _accept(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with contextlib.closing(to_client), contextlib.suppress(OSError, asyncio.CancelledError):
            await self._relay(from_client, to_client)

    async def _relay(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.wait_for(asyncio.open_connection(*self.upstream), 10)
        pending: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()
        delay = 0.0

        async def forward_requests() -> None:
            nonlocal delay
            with contextlib.closing(to_server):
                while chunk := await from_client.read(65536):
                    if TLS_APPLICATION_DATA in chunk:
                        delay = random.uniform(*self.delay_range)
                    to_server.write(chunk)

        async def queue_responses() -> None:
            try:
                while chunk := await from_server.read(65536):
                    pending.put_nowait((time.monotonic() + delay, chunk))
                    self.delayed[to_client.get_extra_info("peername")[0]] += delay > 0
            finally:
                pending.put_nowait((0.0, b""))

        async def deliver_responses() -> None:
            with contextlib.closing(to_client):
                while True:
                    due, chunk = await pending.get()
                    await asyncio.sleep(due - time.monotonic())
                    if not chunk:
                        return
                    to_client.write(chunk)
                    await to_client.drain()

        await asyncio.gather(forward_requests(), queue_responses(), deliver_responses(), return_exceptions=True)


@contextlib.contextmanager
def responses_delayed(cluster: Cluster, delay_range: tuple[float, float] = (2.0, 6.0)) -> Iterator[DelayingProxy]:
    """Delay each response to a Pod by a random number of seconds."""
    proxy = DelayingProxy((cluster.machine, API_PORT), delay_range)
    to_api = f"ip saddr {cluster.all_pods} ip daddr {cluster.machine} tcp dport {API_PORT}"
    with proxy.listening(cluster.machine) as port:
        rules = f"""
        table ip {cluster.table} {{
          chain {CHAINS[0]} {{ type nat hook prerouting priority dstnat; {to_api} redirect to :{port}; }}
          chain {CHAINS[1]} {{ type filter hook input priority filter; {to_api} reject with tcp reset; }}
        }}
        """
        try:
            run("nft", "-f", "-", stdin=rules)
            yield proxy
        finally:
            reset(cluster)


def reset(cluster: Cluster) -> None:
    """Remove the redirection, if there is one."""
    lines = [f"{verb} chain ip {cluster.table} {chain}\n" for chain in CHAINS for verb in ("add", "flush", "delete")]
    run("nft", "-f", "-", stdin="".join(lines))
