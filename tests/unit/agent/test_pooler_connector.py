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
        await connector.connect(0.01)
    return connector


@pytest.mark.parametrize("winner", [0, 1], ids=["slow-primary", "dead-primary"])
async def test_the_first_session_wins(connector, logins, winner):
    session = Mock()
    asyncio.get_running_loop().call_soon(logins[winner].set_result, session)
    assert await asyncio.wait_for(connector.connect(60), 10) is session
    await asyncio.sleep(0)
    assert logins[1 - winner].cancelled()
    session.close.assert_not_called()


async def test_a_late_session_with_the_former_primary_is_closed(connector, logins):
    logins[0].set_result(session := Mock())
    await asyncio.wait_for(connector.wait_to_retry(60), 10)
    connector.abandon_overdue()
    session.close.assert_called_once()
    with pytest.raises(Unavailable):
        await connector.connect(0)


async def test_a_new_address_ends_the_wait_for_a_dead_one(connector, logins):
    asyncio.get_running_loop().call_later(0.01, connector.move_to, "10.0.0.2")
    with pytest.raises(Unavailable):
        await asyncio.wait_for(connector.connect(60), 10)
    await asyncio.wait_for(connector.wait_to_retry(60), 10)
    assert all(login.cancelled() for login in logins)


async def test_the_service_is_tried_only_when_a_search_lasts(monkeypatch):
    monkeypatch.setattr("matriarch.agent.pooler.connector.time", clock := Mock())
    tried = []

    async def refuse(address, _seconds):
        tried.append(address)
        raise Unavailable("refused")

    connector = PrimaryConnector(refuse)
    connector.move_to("10.0.0.2")
    for now, expected in ((0, []), (0.9, []), (1, [None]), (1.9, []), (2, [None])):
        clock.monotonic.return_value = now
        tried.clear()
        with pytest.raises(Unavailable):
            await connector.connect(10)
        assert tried == ["10.0.0.2", *expected]
