"""The format of a log line. This does not import `logging`, because the supervisor must stay small."""

from __future__ import annotations

import json
import time


def format_line(created: float, level: str, logger: str, message: str, trace: str = "", *, max_bytes: int = 0) -> str:
    """Return one JSON object. To fit into `max_bytes`, the start of the trace or the end of the message is cut off."""
    year, month, day, hour, minute, second = time.gmtime(created)[:6]
    timestamp = f"{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{int(created % 1 * 1000):03}+00:00"
    while True:
        fields = {"time": timestamp, "level": level, "logger": logger, "message": message}
        text = json.dumps(fields | {"trace": trace} if trace else fields, ensure_ascii=False)
        line = text.encode(errors="replace")  # a file name can hold lone surrogates
        if not 0 < max_bytes < len(line) or not (message or trace):
            return line.decode()
        if len(trace) > len(message):
            trace = trace[len(trace) // 8 + 1 :]
        else:
            message = message[: len(message) * 7 // 8]
