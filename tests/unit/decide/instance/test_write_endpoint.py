"""Which changes of the write Service make a pooler leave its primary."""

import pytest

from matriarch.decide.instance.write_endpoint import WriteEndpoint, is_replaced

PRIMARY = WriteEndpoint("orders-1", "10.0.0.1", epoch=4)
TARGET = WriteEndpoint("orders-2", "10.0.0.2", epoch=4)
SUCCESSOR = WriteEndpoint("orders-2", "10.0.0.2", epoch=5)


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        pytest.param(PRIMARY, SUCCESSOR, True, id="failover"),
        pytest.param(PRIMARY, TARGET, False, id="ahead of a switchover"),
        pytest.param(TARGET, PRIMARY, False, id="cancelled switchover"),
        pytest.param(TARGET, WriteEndpoint("orders-3", "10.0.0.3", epoch=4), False, id="another target"),
        pytest.param(TARGET, SUCCESSOR, True, id="the primary hangs in a switchover"),
        pytest.param(PRIMARY, WriteEndpoint("orders-1", "10.0.0.9", epoch=4), True, id="new Pod"),
        pytest.param(PRIMARY, WriteEndpoint(epoch=4), True, id="emptied"),
        pytest.param(WriteEndpoint("orders-3", "10.0.0.3", epoch=3), PRIMARY, False, id="late event"),
        pytest.param(WriteEndpoint(), SUCCESSOR, True, id="first event"),
    ],
)
def test_a_primary_is_left_unless_it_moved_the_service_itself(before, after, expected):
    assert is_replaced(PRIMARY.instance, PRIMARY.address, before=before, after=after) is expected
