"""Parsing of REST API requests, and the resources created from them."""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime
from typing import Any

import pytest

from matriarch.api.backup.spec import BackupSpec
from matriarch.api.restore import RestoreSpec
from matriarch.common.errors import Refused
from matriarch.web import requests
from matriarch.web.callers import bearer, token_namespace
from matriarch.web.requests import backup_for, parse_request, restore_for

NOW = datetime(2026, 3, 1, 2, 0, 0, tzinfo=UTC)


def make_request(query: dict[str, str] | None = None, key: str | None = None, **body: Any) -> requests.ResourceRequest:
    return parse_request(json.dumps(body).encode(), query or {}, key)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        pytest.param(b"", "not valid JSON", id="nothing"),
        pytest.param(b"{'action': 'create'}", "not valid JSON", id="Python's quotes"),
        pytest.param(b"[" * 60_000, "not valid JSON", id="deeper than the parser goes"),
        pytest.param(b"\xff", "not valid JSON", id="no text"),
        pytest.param(b'["create"]', "must be a JSON object", id="a list"),
        pytest.param(b"{}", '"action" must be', id="no action"),
        pytest.param(b'{"action": "delete"}', '"action" must be', id="another action"),
        pytest.param(b'{"action": {}}', '"action" must be', id="an action of another form"),
        pytest.param(b'{"action": "create", "metod": "physical"}', "create has no field metod", id="misspelt"),
        pytest.param(
            b'{"action": "create", "backupId": "a"}', "create has no field backupId", id="of the other action"
        ),
        pytest.param(
            b'{"action": "create", "method": "fast"}', "method must be logical or physical", id="unknown method"
        ),
        pytest.param(b'{"action": "create", "jobs": "4"}', "jobs must be an integer", id="text for a number"),
        pytest.param(b'{"action": "create", "jobs": true}', "jobs must be an integer", id="true is no number"),
        pytest.param(b'{"action": "create", "cluster": "../x"}', "cluster is not a valid", id="a path"),
        pytest.param(b'{"action": "create", "namespace": ""}', "namespace is not a valid", id="an empty name"),
        pytest.param(b'{"action": "restore"}', "restore needs backupId", id="missing backupId"),
    ],
)
def test_bad_request_is_explained_in_one_sentence(body: bytes, message: str) -> None:
    with pytest.raises(Refused, match=message) as error:
        parse_request(body, {}, None)
    assert str(error.value).endswith(".")
    assert error.value.reason == "BadRequest"


def test_query_and_body_must_agree_on_cluster() -> None:
    assert make_request({"cluster": "orders"}, action="create").given == {"cluster": "orders"}
    assert make_request({"cluster": "orders"}, action="create", cluster="orders").given == {"cluster": "orders"}
    with pytest.raises(Refused, match="a different value in the body"):
        make_request({"cluster": "orders"}, action="restore", backupId="a", cluster="shop")
    with pytest.raises(Refused, match="Unknown parameter clutser"):
        make_request({"clutser": "orders"}, action="create")


def test_backup_spec_has_requested_fields() -> None:
    request = make_request(
        action="create", namespace="prod", method="physical", store="offsite", incremental={}, maxRate="20Mi"
    )
    spec = backup_for(request, "orders")
    assert spec == {
        "cluster": "orders",
        "method": "physical",
        "store": "offsite",
        "incremental": {},
        "maxRate": "20Mi",
    }
    BackupSpec.model_validate(spec)


def test_create_fields_exist_in_backup_spec() -> None:
    spec_fields = {field.alias for field in BackupSpec.model_fields.values()}
    assert set(requests.CREATE) - {"namespace"} <= spec_fields


def test_restore_is_in_place_by_default() -> None:
    spec = restore_for(make_request(action="restore", backupId="x"), "orders", {"backup": {"name": "nightly"}})
    assert spec == {
        "source": {"backup": {"name": "nightly"}},
        "target": {"cluster": "orders"},
        "inPlace": {"confirm": "orders"},
    }
    RestoreSpec.model_validate(spec)


def test_a_restore_in_place_stops_the_application() -> None:
    request = make_request(
        action="restore",
        backupId="x",
        application={"app": "shop"},
        skipSafetyBackup=True,
        recoveryTarget={"to": "latest"},
    )
    spec = restore_for(request, "orders", {"backup": {"name": "files"}})
    assert spec["inPlace"] == {
        "confirm": "orders",
        "applicationSelector": {"matchLabels": {"app": "shop"}},
        "skipSafetyBackup": True,
    }
    assert spec["recoveryTarget"] == {"to": "latest"}


def test_a_restore_into_a_new_cluster_replaces_nothing() -> None:
    request = make_request(action="restore", backupId="x", target="copy", overrides={"instances": 1}, maxRate="50Mi")
    assert restore_for(request, "orders", {"backup": {"name": "nightly"}}) == {
        "source": {"backup": {"name": "nightly"}},
        "target": {"cluster": "copy", "overrides": {"instances": 1}},
        "maxRate": "50Mi",
    }
    assert request.new_name("orders", NOW).startswith("copy-20260301-020000-")


@pytest.mark.parametrize(
    "fields",
    [{"target": "copy", "application": {"app": "a"}}, {"target": "c", "skipSafetyBackup": True}, {"overrides": {}}],
)
def test_fields_of_other_restore_mode_are_refused(fields: dict[str, Any]) -> None:
    with pytest.raises(Refused, match="is not allowed here"):
        restore_for(make_request(action="restore", backupId="x", **fields), "orders", {"backup": {"name": "nightly"}})


def test_idempotency_key_identifies_one_request() -> None:
    first = make_request(action="create", key="a", method="logical")
    retry = make_request(action="create", key="a", method="logical")
    conflicting = make_request(action="create", key="a", method="physical")
    assert first.kept_name == retry.kept_name == conflicting.kept_name
    assert make_request(action="create", key="b").kept_name != first.kept_name
    manifest = requests.resource(first, "prod", first.kept_name or "", backup_for(first, "orders"))
    assert requests.check_same_request(manifest, retry) is manifest
    with pytest.raises(Refused, match="use a new key") as error:
        requests.check_same_request(manifest, conflicting)
    assert error.value.reason == "KeyReused"
    with pytest.raises(Refused, match="Idempotency-Key"):
        make_request(action="create", key="ä")


@pytest.mark.parametrize(
    ("header", "token"),
    [
        ("Bearer abc.DEF-_~+/==", "abc.DEF-_~+/=="),
        ("bearer  abc", "abc"),
        (None, None),
        ("", None),
        ("Bearer ", None),  # an empty token would make the call anonymous
        ("Basic YTpi", None),
        ("Bearer a b", None),
        ("Bearer a\nX-Remote-User: admin", None),
    ],
)
def test_only_well_formed_bearer_token_is_forwarded(header: str | None, token: str | None) -> None:
    assert bearer(header) == token


def token_with(claims: object) -> str:
    payload = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
    return f"e30.{payload}.c2ln"  # a JWT with an empty header and a dummy signature


@pytest.mark.parametrize(
    ("token", "namespace"),
    [
        (token_with({"kubernetes.io": {"namespace": "prod"}}), "prod"),
        (token_with({"kubernetes.io/serviceaccount/namespace": "old"}), "old"),
        (token_with({"sub": "jane"}), None),
        (token_with({"kubernetes.io": ["prod"]}), None),
        (token_with({"kubernetes.io": {"namespace": 7}}), None),
        (token_with("text"), None),
        ("opaque", None),
        ("a.b.c", None),
        ("a.ä.c", None),
    ],
)
def test_namespace_is_read_from_service_account_token(token: str, namespace: str | None) -> None:
    assert token_namespace(token) == namespace
