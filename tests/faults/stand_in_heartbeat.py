"""A fake heartbeat process that sends the supervisor the deadline that a test writes to the file `deadline`.

It runs in a Pod simulated with namespaces. The file holds nanoseconds from now, or "hang" to stop all messages.
"""

from __future__ import annotations

import os
import socket
import sys
import time
from pathlib import Path

from matriarch.agent.clock import boottime
from matriarch.agent.supervisor import watchdog_message


def main(deadline_file: Path) -> None:
    channel = socket.socket(fileno=int(os.environ[watchdog_message.ENVIRONMENT]))
    last_sent = ""
    while True:
        text = deadline_file.read_text() if deadline_file.exists() else ""
        while text == "hang":
            deadline_file.unlink()
            time.sleep(3600)
        if text and text != last_sent:
            last_sent = text
            deadline = boottime() + int(text)
            channel.send(watchdog_message.pack(1, deadline))
            (deadline_file.parent / "deadline.sent").write_text(str(deadline))
        channel.send(watchdog_message.pack(1, None))
        time.sleep(0.02)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
