"""Imitations of S3 servers that differ from AWS."""

from __future__ import annotations

import re

from tests.postgres.backup.faultproxy import FaultProxy, error_response


def header(request, name):
    found = re.search(rb"\r\n" + name.encode() + rb": *([^\r]*)", request.partition(b"\r\n\r\n")[0], re.IGNORECASE)
    return found and found[1].decode()


class RejectsConditions(FaultProxy):
    def _pass_on(self, request):
        if header(request, "if-none-match"):
            return error_response("501 Not Implemented", "NotImplemented")
        return super()._pass_on(request)
