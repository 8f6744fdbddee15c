"""The direct parser of S3 listings agrees with botocore's, or leaves the response to it."""

import pytest
from botocore.parsers import ResponseParserError, RestXMLParser
from botocore.session import get_session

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
