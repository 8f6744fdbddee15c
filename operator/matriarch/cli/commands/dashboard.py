"""The `dashboard` command."""

from __future__ import annotations

from typing import Annotated

import typer

from matriarch.cli import modes
from matriarch.cli.commands.target import database_url
from matriarch.cli.kubernetes.kubeconfig import chosen
from matriarch.cli.options import Name, Namespace
from matriarch.cli.serve.options import Port, ProjectUrl
from matriarch.settings.project import Project


def dashboard(
    name: Name = None,
    url: ProjectUrl = None,
    port: Port = 0,
    browser: Annotated[bool, typer.Option("--browser/--no-browser", help="Open the link in your browser.")] = True,
    namespace: Namespace = None,
) -> None:
    """Open the dashboard of your project's database, or of your clusters in Kubernetes.

    It shows Kubernetes, with the permissions of your kubeconfig, if you give NAME, --namespace or --context, or have
    not run `matriarch init`. It runs on 127.0.0.1 until Ctrl-C. The link has a random key for this run only.

    If your `matriarch serve` runs for the database, it opens that server's dashboard and exits, unless you give --port.
    """
    modes.refuse_url_as_name(name, "--url")
    from matriarch.cli.dashboard import server

    if url is not None:
        server.run_local(database_url(name, url, namespace), port=port, open_browser=browser)
    elif not (name or namespace or chosen().context or chosen().file) and Project.find().is_initialized:
        server.run_local(None, port=port, open_browser=browser)
    else:
        server.run(name, namespace, port=port, open_browser=browser)
