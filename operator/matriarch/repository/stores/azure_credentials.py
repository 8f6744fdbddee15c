"""Find and parse the credential of an Azure store, without the client library.

An account key, a SAS token and a connection string differ in form, so one file or variable can hold any of them. No
message quotes the credential.
"""

from __future__ import annotations

import base64
import os
import re
from dataclasses import dataclass, field
from typing import Literal
from urllib.parse import parse_qs

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.spec import AzureStore
from matriarch.repository.stores.credentials import read_secret

CREDENTIAL_FILE = "azure-credential"
VARIABLES = ("AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN")  # in order of priority
ACCOUNT = r"[a-z0-9]{3,24}"
CONTAINER = r"[a-z0-9](-?[a-z0-9]){1,62}"
ENDPOINT = r"https?://[-.:\[\]a-zA-Z0-9]+(/[a-z0-9]+)?/?"  # no query, which could hold a SAS token


@dataclass(frozen=True, slots=True)
class AzureCredential:
    """An account key or a SAS token. Only a connection string names the `account` and the `endpoint`."""

    kind: Literal["key", "sas"]
    secret: str = field(repr=False)
    account: str | None = None
    endpoint: str | None = None


def account_url(account: str, endpoint: str | None) -> str:
    return (endpoint or f"https://{account}.blob.core.windows.net").rstrip("/")


def find_credential(spec: AzureStore) -> AzureCredential | None:
    """Read the mounted file, or else the environment. Raises Refused if the credential is invalid."""
    if (text := read_secret(spec.credentials, CREDENTIAL_FILE)) is not None:
        return parse_credential(text, "The Secret of the Azure store")
    return environment_credential()


def environment_credential() -> AzureCredential | None:
    name = next((name for name in VARIABLES if os.environ.get(name)), None)
    return None if name is None else parse_credential(os.environ[name], name)


def parse_credential(text: str, origin: str) -> AzureCredential:
    """Parse an account key, a SAS token or a connection string. `origin` names its source in errors."""
    text = text.strip()
    credential = _connection_string(text) if ";" in text else _sas_token(text) or _account_key(text)
    if credential is None:
        raise Refused(
            f"{origin} holds no valid account key, SAS token or connection string; copy one from the storage account.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    return credential


def _account_key(text: str) -> AzureCredential | None:
    try:
        return AzureCredential("key", text) if base64.b64decode(text, validate=True) else None
    except ValueError:
        return None


def _sas_token(text: str) -> AzureCredential | None:
    token = text.removeprefix("?")
    is_query = re.fullmatch(r"[a-z]+=[!-~]+", token) and not set(token) & set("?#")
    return AzureCredential("sas", token) if is_query and {"sv", "sig"} <= set(parse_qs(token)) else None


def _connection_string(text: str) -> AzureCredential | None:
    fields = {name.strip().lower(): value.strip() for name, _, value in (f.partition("=") for f in text.split(";"))}
    credential = _account_key(fields.get("accountkey", "")) or _sas_token(fields.get("sharedaccesssignature", ""))
    account = fields.get("accountname")
    endpoint = fields.get("blobendpoint")
    if endpoint is None and account is not None:
        scheme = fields.get("defaultendpointsprotocol", "https")
        suffix = fields.get("endpointsuffix")
        endpoint = f"{scheme}://{account}.blob.{suffix or 'core.windows.net'}"
    if (
        credential is None
        or not re.fullmatch(ENDPOINT, endpoint or "")
        or (account and not re.fullmatch(ACCOUNT, account))
    ):
        return None
    return AzureCredential(credential.kind, credential.secret, account, endpoint)
