"""Serve one repository read-only over Git's smart HTTP protocol, because Flux cannot clone from a folder."""

import contextlib
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextlib.contextmanager
def serving(repository, address):
    """Yield the repository's URL."""

    def upload_pack(*options, request=b""):
        command = ["git", "upload-pack", "--stateless-rpc", *options, repository]
        return subprocess.run(command, input=request, capture_output=True, check=True, timeout=60).stdout

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.respond("advertisement", b"001e# service=git-upload-pack\n0000" + upload_pack("--advertise-refs"))

        def do_POST(self):
            self.respond("result", upload_pack(request=self.rfile.read(int(self.headers["Content-Length"]))))

        def respond(self, kind, body):
            self.send_response(200)
            self.send_header("Content-Type", f"application/x-git-upload-pack-{kind}")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer((address, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{address}:{server.server_port}/repository.git"
        finally:
            server.shutdown()
