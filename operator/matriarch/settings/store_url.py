"""Parse the address of a store, as in --store. No error quotes it, because it may have been pasted with keys."""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import SplitResult, parse_qs, unquote, urlsplit

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.typed_time import to_rfc3339
from matriarch.repository.spec import AzureStore, GcsStore, LocalStore, S3Store, ServerSideEncryption, StoreSpec
from matriarch.settings.store_syntax import BUCKET_SCHEMES, BUCKET_URL_FORMS, clean_endpoint, refuse_keys

_STORE_FORMS = ", ".join(BUCKET_URL_FORMS) + " or a directory"


def parse_store(text: str, endpoint: str | None) -> StoreSpec:
    """Parse `s3://bucket/prefix`, `gs://bucket/prefix`, `azure://account/container/prefix` or a directory path.

    Credentials come from the cloud's usual environment variables. `?as-of=2026-03-01T14:05:00Z` after an S3 prefix
    reads the bucket as of that time. Raises Refused (BadSpec).
    """
    refuse_keys(text)
    if text.lstrip().lower().startswith("azure:"):
        return StoreSpec(azure=_azure(text.strip(), endpoint))
    if "://" in text and not text.lstrip().lower().startswith((*BUCKET_SCHEMES, "file:")):
        raise _invalid_url()
    try:
        parts = urlsplit(text)
    except ValueError:
        raise _invalid_url() from None
    if parts.scheme == "s3":
        _require_bucket(parts)
        endpoint = endpoint or os.environ.get("AWS_ENDPOINT_URL_S3") or os.environ.get("AWS_ENDPOINT_URL")
        prefix = unquote(parts.path).strip("/")
        asked = parse_qs(parts.query.replace("+", "%2B"), keep_blank_values=True)  # a time zone, not a space
        if set(asked) - {"as-of", "sse", "kms-key-id"}:
            raise Refused(
                "The value has an unsupported query parameter. Use only as-of, sse and kms-key-id.",
                reason=Reason.BAD_SPEC,
            )
        moment = to_rfc3339(asked["as-of"][0]) if "as-of" in asked else None
        where = S3Store(
            bucket=parts.netloc,
            prefix=prefix,
            endpoint=clean_endpoint(endpoint),
            credentials="",
            as_of=moment,
            encryption=_server_side_encryption(asked),
        )
        return StoreSpec(s3=where)
    if parts.scheme == "gs":
        return StoreSpec(gcs=_gcs(text, endpoint))
    if parts.scheme not in ("", "file"):
        raise _invalid_url()
    path = unquote(parts.path) if parts.scheme == "file" else text
    return StoreSpec(local=LocalStore(path=str(Path(path).expanduser().absolute())))


def _invalid_url() -> Refused:
    return Refused(f"The value is not a valid store URL. Use {_STORE_FORMS}.", reason=Reason.BAD_SPEC)


def _require_bucket(url: SplitResult) -> None:
    if not re.fullmatch(r"[\w.-]+|arn:[\w.:-]+", url.netloc):
        raise Refused(
            f"The value has no bucket name, or an invalid one. Use {url.scheme}://bucket/prefix.",
            reason=Reason.BAD_SPEC,
        )


def _server_side_encryption(query: dict[str, list[str]]) -> ServerSideEncryption | None:
    match query.get("sse"), query.get("kms-key-id"):
        case None, None:
            return None
        case ["AES256"], None:
            return ServerSideEncryption(algorithm="AES256")
        case None | ["aws:kms"], key:
            return ServerSideEncryption(algorithm="aws:kms", kms_key_id=key[0] if key else None)
    raise Refused("sse must be aws:kms or AES256, and kms-key-id works only with aws:kms.", reason=Reason.BAD_SPEC)


def _gcs(text: str, endpoint: str | None) -> GcsStore:
    parts = urlsplit(text)
    _require_bucket(parts)
    if "as-of" in parse_qs(parts.query, keep_blank_values=True):
        raise Refused(
            "as-of is supported only for S3 buckets. Omit it, and see docs/backup/stores.md for how to recover "
            "deleted objects in Google Cloud Storage.",
            reason=Reason.BAD_SPEC,
        )
    if parts.query:
        raise Refused("The value has an unsupported query parameter. Use gs://bucket/prefix.", reason=Reason.BAD_SPEC)
    return GcsStore(
        bucket=parts.netloc,
        prefix=unquote(parts.path).strip("/"),
        project=os.environ.get("GOOGLE_CLOUD_PROJECT"),
        endpoint=clean_endpoint(endpoint or os.environ.get("STORAGE_EMULATOR_HOST")),
        credentials="",
    )


def _azure(text: str, endpoint: str | None) -> AzureStore:
    from matriarch.repository.stores import azure_credentials as azure

    if "?" in text:
        raise Refused(
            "An azure:// store takes no query. Put a SAS token in AZURE_STORAGE_SAS_TOKEN; as-of is only for S3.",
            reason=Reason.BAD_SPEC,
        )
    url = rf"(?i:azure)://(?P<account>{azure.ACCOUNT})/(?P<container>{azure.CONTAINER})(/(?P<prefix>[^#]*))?"
    if (match := re.fullmatch(url, text)) is None:
        raise Refused(
            "The value is not a valid Azure URL. Use azure://account/container/prefix, with the names of "
            "the account and the container in lower case.",
            reason=Reason.BAD_SPEC,
        )
    endpoint = endpoint or os.environ.get("AZURE_STORAGE_SERVICE_ENDPOINT")
    if not endpoint and (credential := azure.environment_credential()) is not None:
        endpoint = credential.endpoint
    if endpoint and not re.fullmatch(azure.ENDPOINT, endpoint):
        raise Refused("The Azure endpoint is invalid. Use the account's URL, without a query.", reason=Reason.BAD_SPEC)
    return AzureStore(
        account=match["account"],
        container=match["container"],
        prefix=unquote(match["prefix"] or "").strip("/"),
        endpoint=endpoint or None,
        credentials="",
    )
