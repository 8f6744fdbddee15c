"""How users name a bucket in `--store` and in variables, for each kind that `common/store_kinds.py` registers."""

from __future__ import annotations

import os
import re

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.store_kinds import BUCKET_KINDS, Bucket, without_userinfo

# A secret can contain any character, so the @ may come after slashes. A prefix may contain an @ too, but no bucket's
# name has a colon, except for the ARN of an access point.
_KEYS_BEFORE_BUCKET = re.compile(r"\w+:/*(?:[^/]*@|(?!arn:)[^/]*:.*@)", re.DOTALL)
_KEYS_AFTER_TYPO = re.compile(r".*:.*@", re.DOTALL)
_KEYS_IN_PARAMETERS = re.compile(
    r"(?i)[?&;][\w-]*(sig|signature|secret|token|credential|password|(access|account)_?key)\w*="
)


def _url_form(bucket: type[Bucket]) -> str:
    """Return the form of a URL, such as `s3://bucket/prefix`."""
    name = "/".join(bucket.name_fields)
    return f"{bucket.scheme}://{name}/prefix"


def _name_variable(bucket: type[Bucket]) -> str:
    """Return the variable that selects a bucket, such as `BACKUP_S3_BUCKET`."""
    return f"BACKUP_{bucket.kind}_{bucket.name_fields[-1]}".upper()


def _url_help() -> str:
    *others, last = (f"{bucket.scheme}://" for bucket in BUCKET_KINDS.values())
    return f"{', '.join(others)} or {last} URL"


BUCKET_SCHEMES = tuple(f"{bucket.scheme}:" for bucket in BUCKET_KINDS.values())
BUCKET_URL_FORMS = tuple(_url_form(bucket) for bucket in BUCKET_KINDS.values())
BUCKET_VARIABLES = tuple(_name_variable(bucket) for bucket in BUCKET_KINDS.values())
STORE_URL_HELP = _url_help()


def refuse_keys(store: str) -> None:
    """Raise Refused (BadSpec) if a store's address contains keys. The error does not quote it."""
    text = store.strip()
    if text.lower().startswith(BUCKET_SCHEMES):
        has_keys = _KEYS_BEFORE_BUCKET.match(text) or ("?" in text and _KEYS_IN_PARAMETERS.search(text))
    elif text.startswith(("file:", "./", "../", "~")) or re.match(r"/(?!/)", text) or os.path.isdir(text):  # noqa: PTH112 - never raises
        return
    else:  # With a mistyped scheme, the URL would pass for a new directory that is named after the keys.
        has_keys = _KEYS_AFTER_TYPO.match(text) or _KEYS_IN_PARAMETERS.search(text)
    if has_keys:
        raise Refused(
            f"A store's URL must not contain keys. Use {', '.join(BUCKET_URL_FORMS)} or a directory, and set "
            f"{_key_settings(text)}.",
            reason=Reason.BAD_SPEC,
        )


def clean_endpoint(endpoint: str | None) -> str | None:
    """Return the endpoint without `KEY:SECRET@`. Raises Refused (BadSpec) if it may contain keys in another form."""
    if endpoint is None:
        return None
    cleaned = without_userinfo(endpoint)
    if re.search(r"@|\?.", cleaned):
        raise Refused(
            f"A store's endpoint must not contain keys or a query. Use https://host:port, and set "
            f"{_key_settings(endpoint)}.",
            reason=Reason.BAD_SPEC,
        )
    return cleaned


def _key_settings(url: str) -> str:
    """Name the variables for the keys of the provider that a URL seems to be for."""
    if re.search(r"(?i)^azure|[?&]sig=|AccountKey=|SharedAccessSignature=", url):
        return "AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or AZURE_STORAGE_CONNECTION_STRING"
    if re.search(r"(?i)^gc?s\b|x-goog-", url):
        return "GOOGLE_APPLICATION_CREDENTIALS"
    return (
        "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or BACKUP_S3_BUCKET with BACKUP_S3_ACCESS_KEY and "
        "BACKUP_S3_SECRET_KEY"
    )
