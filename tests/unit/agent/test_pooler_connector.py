"""Overlapping attempts to connect to the primary."""

import asyncio
from unittest.mock import Mock

import pytest

from matriarch.agent.pooler.connector import PrimaryConnector
from matriarch.common.errors import Unavailable


@pytest.fixture
async def logins():
    return [asyncio.Future(), asyncio.Future()]


@pytest.fixture
async def connector(logins):
    """Return a connector whose first login is overdue."""
    connector = PrimaryConnector(Mock(side_effect=logins))
    with pytest.raises(Unavailable):
        await connector.connect(0)
    return connector


@pytest.mark.parametrize("winner", [0, 1], ids=["slow-primary", "dead-primary"])
async def test_the_first_session_wins(connector, logins, winner):
    session = Mock()
    asyncio.get_running_loop().call_soon(logins[winner].set_result, session)
    assert await asyncio.wait_for(connector.connect(60), 10) is session
    assert logins[1 - winner].cancelled()
    session.close.assert_not_called()


async def test_a_late_session_with_the_former_primary_is_closed(connector, logins):
    logins[0].set_result(session := Mock())
    connector.abandon_overdue()
    session.close.assert_called_once()
    with pytest.raises(Unavailable):
        await connector.connect(0)
