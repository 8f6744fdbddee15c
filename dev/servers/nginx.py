"""nginx as a reverse proxy with TLS, for the tests of a shared `matriarch serve`."""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from dev.host import CACHE, lock, say
from dev.kubebox.pki import Authority
from dev.toolchain import debian

STOP_SECONDS = 60.0
# Only `proxy_pass` is set, as in the manual. nginx then replaces the Host header, which is the harder case.
_CONFIGURATION = """
daemon off;
pid nginx.pid;
events {{}}
http {{
    access_log access.log;
    client_body_temp_path temporary;
    proxy_temp_path temporary;
    fastcgi_temp_path temporary;
    uwsgi_temp_path temporary;
    scgi_temp_path temporary;
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate proxy.crt;
        ssl_certificate_key proxy.key;
        location {prefix}/ {{
            proxy_pass {upstream}/;
        }}
    }}
}}
"""


def ensure() -> Path:
    """Return the machine's nginx, or else the program of Debian's package, without its service. Raises DevError."""
    if installed := shutil.which("nginx"):
        return Path(installed)
    folder = CACHE / "nginx"
    with lock(folder / "lock"):
        if not (folder / "nginx").exists():
            say("Fetching nginx")
            debian.fetch("nginx", "usr/sbin/nginx", folder)
    return folder / "nginx"


@contextmanager
def reverse_proxy(
    folder: Path, listener: socket.socket, upstream: str, *, prefix: str = "", launcher: Sequence[str] = ()
) -> Iterator[Path]:
    """Serve `upstream` as https://localhost, and yield the file of the certificate's CA.

    nginx inherits `listener`, so `launcher` can start it in another network namespace than that of its clients.
    """
    Authority.create(folder, "proxy").issue("proxy", "localhost", names=["localhost"])
    configuration = _CONFIGURATION.format(port=listener.getsockname()[1], prefix=prefix, upstream=upstream)
    (folder / "nginx.conf").write_text(configuration)
    listener.setblocking(False)  # noqa: FBT003
    command = [*launcher, str(ensure()), "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"]
    environment = {"PATH": "/usr/bin:/bin", "NGINX": f"{listener.fileno()};"}
    process = subprocess.Popen(command, env=environment, pass_fds=[listener.fileno()], stdin=subprocess.DEVNULL)
    try:
        yield folder / "ca.crt"
    finally:
        process.terminate()
        process.wait(STOP_SECONDS)
