"""What an import reads from a subscription's connection string, and what it records."""

import pytest

from matriarch.online_import.credentials import with_credentials, without_secrets
from matriarch.postgres.conninfo import parse_conninfo


@pytest.mark.parametrize(
    ("text", "recorded"),
    [
        (r"host = a password='x\' host=b' user=c\ d", {"host": "a", "user": "c d"}),
        ("port=1 port='2' sslpassword=x oauth_client_secret=x options=''", {"port": "2", "options": ""}),
        ("host=a password='x y=z", {}),
        ("postgresql://u:x@a/db?sslmode=require", {}),
    ],
)
def test_recorded_settings_have_no_secret(text, recorded):
    assert without_secrets(parse_conninfo(text)) == recorded


@pytest.mark.parametrize(
    ("stored", "given"),
    [({}, {"host": "b", "password": "new"}), ({"user": "u", "password": "old"}, {"user": "v"})],
)
def test_nothing_changes_without_a_known_address_or_a_new_password(stored, given):
    assert with_credentials(stored, given, may_change_user=True) == stored
