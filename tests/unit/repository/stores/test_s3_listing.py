"""Listings as S3 servers send them."""

from datetime import UTC, datetime
from unittest.mock import Mock

from botocore.awsrequest import AWSResponse

from matriarch.repository.spec import S3Store
from matriarch.repository.stores.s3 import S3

TIME = "<LastModified>2026-03-01T02:00:00.250Z</LastModified>"
PLAIN = f"<Contents><Key>wal/é</Key>{TIME}<Size>3</Size></Contents>"
REORDERED = "<Contents><Size>0</Size><LastModified>Sun, 01 Mar 2026 02:00:00 GMT</LastModified><Key>b</Key></Contents>"


def test_a_cut_off_listing_is_repeated_and_both_time_formats_are_read(tmp_path):
    for name in ("access-key", "secret-key"):
        (tmp_path / name).write_text("unused")
    store = S3(S3Store(bucket="bucket", prefix="", endpoint="http://127.0.0.1", credentials=str(tmp_path)))
    cut_off = f"<ListBucketResult><IsTruncated>false</IsTruncated>{REORDERED}".encode()
    bodies = [cut_off, cut_off + f"{PLAIN}</ListBucketResult>".encode()]

    def answer(request, **_):
        return AWSResponse(request.url, 200, {}, Mock(stream=lambda: [bodies.pop(0)]))

    store.client.meta.events.register("before-send", answer)
    two = datetime(2026, 3, 1, 2, tzinfo=UTC)
    listed = [(entry.key, entry.modified) for entry in store.list("")]
    assert listed == [("b", two), ("wal/é", two.replace(microsecond=250_000))]
