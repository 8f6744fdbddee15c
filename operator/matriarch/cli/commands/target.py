"""Choose between a cluster and a database URL, for `inspect`, `insights` and `doctor`."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import cached_property
from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.options import Name, Namespace, OutputOptions
from matriarch.cli.terminal import usage
from matriarch.settings.project import Project

Url = Annotated[
    str | None,
    typer.Option("--url", help="file:./dev.db or postgresql://…, instead of NAME. Defaults to DATABASE_URL."),
]
OR_INIT = "In a project, `matriarch init` saves these settings."
NO_DATABASE = "No database is given. Name a cluster, add --url, or export DATABASE_URL."


@dataclass(frozen=True, kw_only=True, repr=False)
class TargetOptions(OutputOptions):
    name: Name = None
    url: Url = None
    namespace: Namespace = None

    def __post_init__(self) -> None:
        super().__post_init__()
        database_url(self.name, self.url, self.namespace)

    def require_url(self) -> str:
        return self._chosen_url

    @cached_property
    def _chosen_url(self) -> str:
        return (Project.find().database(self.url) or usage(f"{NO_DATABASE} {OR_INIT}")).url


def require_name_for_namespace(name: str | None, namespace: str | None) -> None:
    """A user who forgot NAME did not mean the project's database."""
    if name is None and namespace is not None:
        usage("--namespace requires NAME, a cluster in Kubernetes.")


def database_url(name: str | None, url: str | None, namespace: str | None) -> str | None:
    """Return the URL, or None if there is none or the command works on the cluster `name`."""
    modes.check_name(name, "--url")
    if name is not None:
        if url is not None:
            usage("Give either NAME, for a cluster in Kubernetes, or --url.")
        if modes.is_sqlite(name):
            usage("NAME must be a cluster in Kubernetes. Pass a URL with --url.")
        return None
    require_name_for_namespace(name, namespace)
    url = url or os.environ.get("DATABASE_URL") or None
    modes.is_sqlite(url)  # This explains a file name without `file:`.
    return url
