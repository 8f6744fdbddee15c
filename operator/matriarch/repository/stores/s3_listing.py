"""Parse the objects of an S3 listing directly.

botocore's generic parser spends more time on a page of 1,000 objects than the request takes, and a WAL archive can have
a thousand pages. botocore still parses the rest of the response, and any response that looks unusual.
"""

from __future__ import annotations

import re
from datetime import datetime
from typing import Any

EVENT = "before-parse.s3.*"  # Handlers of a wildcard run before those of a single operation.

# A value with an entity or with markup does not match. Servers send the fields in different orders.
_FIELDS = [re.compile(rf"<{name}>([^<&]+)</{name}>") for name in ("Key", "Size", "LastModified")]
_BETWEEN_OBJECTS = re.compile(r"</Contents>\s*<Contents>")


def before_parse(**event: Any) -> None:
    if event["operation_model"].name == "ListObjectsV2":
        parse_contents(**event)


def parse_contents(**event: Any) -> None:
    """Move the objects from the response's body to the fields that botocore adds to its result."""
    response = event["response_dict"]
    head, _, rest = response["body"].partition(b"<Contents>")
    objects, _, tail = rest.rpartition(b"</Contents>")
    try:
        text = objects.decode()
        contents = [
            {"Key": key, "Size": int(size), "LastModified": datetime.fromisoformat(modified)}
            for key, size, modified in zip(*(field.findall(text) for field in _FIELDS), strict=True)
        ]
    except ValueError:
        return
    if len(contents) - 1 == text.count("<Contents") == len(_BETWEEN_OBJECTS.findall(text)):
        response["body"] = head + tail
        event["customized_response_dict"]["Contents"] = contents
