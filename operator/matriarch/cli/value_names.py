"""Name an option's value in the help, as in `--key-file FILE`. Typer would show its Python type."""

from __future__ import annotations

_FLAGS_BY_NAME = {
    "COUNT": "--buckets --jobs --limit --max-increments --shards --tail --writers",
    "DIR": "--directory --migrations --pgdata --reuse --scratch --to-directory",
    "FILE": "--for --new-key --private --public --report --socket",
    "FORMAT": "--output",
    "LABELS": "--application",
    "NAME": "--as --replace --round --skip",
    "OLD=NEW": "--rename",
    "SECONDS": "--lock-timeout --statement-timeout --timeout --wait-timeout",
    "SQL": "--query",
    "TIME": "--as-of --before --since --until",
    "URL": "--endpoint --from-peer --to-peer",
    "ZONE": "--time-zone",
}
_NAMES = {flag: name for name, flags in _FLAGS_BY_NAME.items() for flag in flags.split()}
_URL_IF_DESCRIBED = ("--from", "--to")  # Some commands take the name of a cluster or of a writer there.


def value_name(flag: str, description: str) -> str:
    """Return the listed name, or else the flag's last word."""
    if flag in _URL_IF_DESCRIBED:
        return "URL" if "://" in description else "NAME"
    return _NAMES.get(flag) or flag.rpartition("-")[2].upper()
