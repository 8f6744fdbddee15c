"""COPY text and its checksum."""

from hypothesis import given
from hypothesis import strategies as st

from matriarch.move.copy_format import encode_rows
from matriarch.sql.rows import Checksum

VALUES = st.none() | st.text("a\\N.\t\n\r\b\f\vé🐘", max_size=4)
ROWS = st.lists(st.tuples(VALUES, VALUES), min_size=1, max_size=5)


def encode(rows):
    return encode_rows(list(zip(*rows, strict=True)))


def checksum(*chunks):
    result = Checksum()
    for chunk in chunks:
        result.update(chunk)
    return result


def test_null_differs_from_empty_text_and_from_its_own_marker():
    assert encode([(None, ""), ("\\N", "a\tb\n")]) == b"\\N\t\n\\\\N\ta\\tb\\n\n"


@given(ROWS, st.integers(0, 40))
def test_the_checksum_ignores_the_order_of_rows_and_the_borders_of_chunks(rows, cut):
    data = encode(rows[::-1])
    assert checksum(data[:cut], data[cut : cut + 1], data[cut + 1 :]) == checksum(encode(rows))
    assert checksum(data).rows == len(rows)


@given(ROWS, ROWS)
def test_only_equal_rows_have_equal_checksums(first, second):
    assert (checksum(encode(first)) == checksum(encode(second))) == (
        sorted(first, key=repr) == sorted(second, key=repr)
    )
