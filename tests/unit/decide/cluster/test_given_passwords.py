"""Reading the passwords of `spec.passwords` from the user's Secrets."""

import base64

import pytest

from matriarch.decide.cluster.given_passwords import PasswordReference, resolve


def read(key="password", **data):
    reference = PasswordReference("spec.passwords.owner", "mine", key, role="shop", target="shop-app")
    encoded = {name: base64.b64encode(value).decode() for name, value in data.items()}
    return resolve([reference], {"mine": {"data": encoded}})


@pytest.mark.parametrize("value", [b"a b", b"a b\n", b"a b\r\n"])
def test_line_ending_is_not_part_of_the_password(value):
    credentials = read(password=value, username=b"shop\n")
    assert (credentials.values, credentials.advice) == ({"shop-app": "a b"}, ())


@pytest.mark.parametrize("value", [b"", b"\n", b"hunter\n2", b"hunter\x002", b"hunter\xff"])
def test_unusable_password_is_reported_and_not_quoted(value):
    credentials = read(password=value)
    assert not credentials.values
    assert len(credentials.missing) == 1
    assert "hunter" not in str(credentials)


def test_missing_key_is_named():
    assert "DB_PASSWORD" in read("DB_PASSWORD", password=b"x").missing[0]


def test_other_username_is_a_warning_unless_the_secret_has_several_passwords():
    credentials = read(password=b"x", username=b"store")
    assert (credentials.values, len(credentials.warnings)) == ({"shop-app": "x"}, 1)
    assert not read("second", second=b"x", username=b"store").warnings
