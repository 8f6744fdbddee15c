"""How users name a bucket in `--store` and in variables, for each kind that `common/store_kinds.py` registers."""

from __future__ import annotations

from matriarch.common.store_kinds import BUCKET_KINDS, Bucket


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
