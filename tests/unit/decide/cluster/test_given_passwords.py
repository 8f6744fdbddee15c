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
    given = read(password=value, username=b"shop\n")
    assert (given.values, given.advice) == ({"shop-app": "a b"}, ())


@pytest.mark.parametrize("value", [b"", b"\n", b"hunter\n2", b"hunter\x002", b"hunter\xff"])
def test_unusable_password_is_reported_and_not_quoted(value):
    given = read(password=value)
    assert not given.values
    assert len(given.missing) == 1
    assert "hunter" not in str(given)


def test_missing_key_is_named():
    assert "DB_PASSWORD" in read("DB_PASSWORD", password=b"x").missing[0]


def test_other_username_is_a_warning_unless_the_secret_has_several_passwords():
    given = read(password=b"x", username=b"store")
    assert (given.values, len(given.warnings)) == ({"shop-app": "x"}, 1)
    assert not read("second", second=b"x", username=b"store").warnings
