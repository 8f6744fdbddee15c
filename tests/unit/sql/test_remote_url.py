import pytest

from matriarch.common.errors import Refused
from matriarch.sql.remote_url import parse_remote


@pytest.mark.parametrize(
    ("query", "has_ca", "mode"),
    [
        ("", False, "prefer"),
        ("", True, "verify-full"),
        ("sslmode=require", False, "require"),
        ("sslmode=require", True, "verify-ca"),
        ("sslmode=require&sslrootcert=/home/ann/ca.pem", False, "verify-ca"),
        ("sslmode=verify-full", False, "verify-full"),
    ],
)
def test_verification_is_never_weaker_than_requested(query, has_ca, mode):
    assert parse_remote(f"postgresql://shop:word@db.invalid/shop?{query}", has_ca=has_ca).sslmode == mode


@pytest.mark.parametrize(
    "rest",
    [
        "a:hunter2@/app?host=/sockets",
        "a:hunter2@one,two/app",
        "a:hunter2%0A@db/app",
        "a@db/app",
        "a:hunter2@db?sslmode=on",
    ],
)
def test_unusable_urls_are_refused_without_their_password(rest):
    with pytest.raises(Refused) as refused:
        parse_remote(f"postgresql://{rest}", has_ca=False)
    assert "hunter2" not in str(refused.value)
