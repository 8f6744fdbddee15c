"""The direct parser of S3 listings agrees with botocore's, or leaves the response to it."""

from unittest.mock import Mock

import pytest
from botocore import handlers
from botocore.awsrequest import AWSResponse
from botocore.parsers import ResponseParserError, RestXMLParser
from botocore.session import get_session

from matriarch.repository.spec import S3Store
from matriarch.repository.stores.s3 import S3
from matriarch.repository.stores.s3_listing import parse_contents

TIME = "<LastModified>2026-03-01T02:00:00.250Z</LastModified>"
PLAIN = f"<Contents><Key>wal/é</Key>{TIME}<Size>3</Size></Contents>"
REORDERED = f"<Contents><Size>0</Size>{TIME}<Key>b</Key></Contents>"
MORE = "<IsTruncated>true</IsTruncated>"


@pytest.fixture(scope="module")
def shape():
    return get_session().get_service_model("s3").operation_model("ListObjectsV2").output_shape


def response(text):
    return {"status_code": 200, "headers": {}, "body": f"<ListBucketResult>{text}".encode()}


@pytest.mark.parametrize(
    ("text", "is_direct"),
    [
        (MORE + PLAIN, True),
        (f"{PLAIN}\n  {REORDERED}{MORE}", True),
        (MORE, False),
        (PLAIN + MORE + REORDERED, False),
        (PLAIN + PLAIN.replace("é", "&amp;"), False),
        (PLAIN.replace("é", "<![CDATA[<]]>"), False),
        (PLAIN.replace("2026-03-01T02:00:00.250Z", "Sun, 01 Mar 2026 02:00:00 GMT"), False),
    ],
)
def test_result_equals_that_of_botocore(shape, text, is_direct):
    page = response(f"{text}</ListBucketResult>")
    expected = RestXMLParser().parse(page, shape)
    added = {}
    parse_contents(response_dict=page, customized_response_dict=added)
    assert RestXMLParser().parse(page, shape) | added == expected
    assert bool(added) == is_direct


def test_a_cut_off_listing_remains_an_error(shape):
    page = response(MORE + PLAIN)
    parse_contents(response_dict=page, customized_response_dict={})
    with pytest.raises(ResponseParserError):
        RestXMLParser().parse(page, shape)


def test_botocore_retries_a_cut_off_listing_without_parsing_its_objects(tmp_path, monkeypatch):
    for name in ("access-key", "secret-key"):
        (tmp_path / name).write_text("unused")
    store = S3(S3Store(bucket="bucket", prefix="", endpoint="http://127.0.0.1", credentials=str(tmp_path)))
    cut_off = response(f"<IsTruncated>false</IsTruncated>{REORDERED}")["body"]
    bodies = [cut_off, cut_off + f"{PLAIN}</ListBucketResult>".encode()]

    def answer(request, **_):
        return AWSResponse(request.url, 200, {}, Mock(stream=lambda: [bodies.pop(0)]))

    store.client.meta.events.register("before-send", answer)
    error_check = Mock(wraps=handlers._looks_like_special_case_error)
    monkeypatch.setattr(handlers, "_looks_like_special_case_error", error_check)
    assert [entry.key for entry in store.list("")] == ["b", "wal/é"]
    assert [b"<Contents>" in call.args[1] for call in error_check.call_args_list] == [False, False]
