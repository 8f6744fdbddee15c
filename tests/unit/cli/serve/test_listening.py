"""Where `matriarch serve` listens, and which pages may call it."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.serve.listening import Listening

PUBLIC = "https://db.example.com"


@pytest.mark.parametrize(
    ("address", "public_url", "hosts", "is_shared"),
    [
        (None, None, ("127.0.0.1", "::1"), False),
        ("localhost", None, ("127.0.0.1", "::1"), False),
        ("127.0.0.1", None, ("127.0.0.1", "::1"), False),
        ("[::1]", None, ("127.0.0.1", "::1"), False),
        (None, PUBLIC, ("127.0.0.1", "::1"), True),
        ("0.0.0.0", None, ("0.0.0.0", "::1"), True),
        ("::", None, ("0.0.0.0", "::"), True),
        ("192.0.2.7", PUBLIC, ("192.0.2.7", "127.0.0.1", "::1"), True),
    ],
)
def test_only_a_shared_server_needs_a_token(address, public_url, hosts, is_shared):
    listening = Listening.parse(3001, address, public_url, has_token=is_shared)
    assert (listening.hosts, listening.is_shared) == (hosts, is_shared)
    if is_shared:
        with pytest.raises(Refused):
            Listening.parse(3001, address, public_url, has_token=False)


@pytest.mark.parametrize(
    ("address", "public_url"),
    [
        ("0.0.0.0:3001", None),
        ("db.example.com", None),
        (None, "db.example.com"),
        (None, "ftp://db.example.com"),
        (None, "https://"),
        (None, "https://[db"),
        (None, "https://db.example.com:port"),
        (None, "https://admin:hunter2@db.example.com"),
        (None, "https://db.example.com/?key=hunter2"),
    ],
)
def test_a_bad_address_is_refused_without_quoting_it(address, public_url):
    with pytest.raises(Refused) as refusal:
        Listening.parse(3001, address, public_url, has_token=True)
    assert refusal.value.reason == "Usage"
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("listening", "host", "origin", "is_accepted"),
    [
        (Listening(1), "localhost:8", "http://localhost:8", True),
        (Listening(1), "localhost:8", "https://localhost:8", False),
        (Listening(1), "db.example.com", None, False),
        (Listening(1, "0.0.0.0"), "backup:3001", None, True),
        (Listening(1, "0.0.0.0"), "localhost:3002", "http://localhost:3002", True),
        (Listening(1, "0.0.0.0"), "db.example.com", PUBLIC, True),
        (Listening(1, "0.0.0.0"), "backup:3001", PUBLIC, False),
        (Listening(1, None, "HTTPS://DB.example.com:443/db/"), "127.0.0.1:3001", PUBLIC, True),
        (Listening(1, None, f"{PUBLIC}:8443"), "db.example.com", f"{PUBLIC}:8443", True),
        (Listening(1, None, PUBLIC), "127.0.0.1:3001", "http://db.example.com", False),
        (Listening(1, None, PUBLIC), "127.0.0.1:3001", "null", False),
    ],
)
def test_only_its_own_pages_may_call(listening, host, origin, is_accepted):
    if is_accepted:
        listening.check_caller(host, origin)
    else:
        with pytest.raises(Refused):
            listening.check_caller(host, origin)
