"""Parse the objects of an S3 listing directly.

botocore's generic parser spends more time on a page of 1,000 objects than the request takes, and a WAL archive can have
a thousand pages. botocore still parses the rest of the response, and any response that looks unusual.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any
from xml.etree import ElementTree

EVENT = "before-parse.s3.ListObjectsV2"


def parse_contents(response_dict: dict[str, Any], customized_response_dict: dict[str, Any], **_: Any) -> None:
    """Handle EVENT: move the objects from the response's body to the fields that botocore adds to its result."""
    try:
        page = ElementTree.fromstring(response_dict["body"])  # noqa: S314 - the parser that botocore uses
        namespace = page.tag.removesuffix("ListBucketResult")
        tag, key, size, modified = (namespace + name for name in ("Contents", "Key", "Size", "LastModified"))
        contents = [
            {
                "Key": element.findtext(key, ""),
                "Size": int(element.findtext(size, "")),
                "LastModified": datetime.fromisoformat(element.findtext(modified, "")),
            }
            for element in page.findall(tag)
        ]
    except (ElementTree.ParseError, ValueError):
        return
    if contents:
        page[:] = [element for element in page if element.tag != tag]
        response_dict["body"] = ElementTree.tostring(page)
        customized_response_dict["Contents"] = contents
