"""Fill in `matriarch.service` for the current user and project."""

from __future__ import annotations

import getpass
import json
import os
import sys
from pathlib import Path

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.token_file import read_token
from matriarch.cli.terminal import usage
from matriarch.common.console import warn
from matriarch.common.database_url import is_sqlite_url
from matriarch.settings.home import HOME_SETTING
from matriarch.settings.project import PROJECT_FILE, Project


def project_unit(options: ServeOptions) -> str:
    """Every user can read a unit, so it gets no option that could hold a secret."""
    project = Project.find()
    public = ServeOptions(
        port=options.port,
        listen=options.listen,
        public_url=options.public_url,
        token_file=options.token_file,
        continuous=options.continuous,
        allow_restore=options.allow_restore,
        allow_cancel=options.allow_cancel,
    )
    if not project.is_initialized or options != public:
        usage(
            f"The service takes its settings from {PROJECT_FILE}. Run `matriarch init` first, and combine --systemd "
            "only with --port, --listen, --public-url, --token-file, --continuous, --allow-restore and --allow-cancel."
        )
    if exported := sorted(name for name in os.environ if name.startswith(("BACKUP_", "DATABASE_URL", "AWS_ACCESS"))):
        warn(f"The service does not get your exported {', '.join(exported)}. See docs/local/settings.md.")
    flags = " --allow-restore" * options.allow_restore + " --allow-cancel" * options.allow_cancel
    if options.continuous:
        flags += " --continuous"
    if options.token_file is not None:
        read_token(options.token_file)  # The service would fail to start.
        flags += f" --token-file {_argument(str(options.token_file.absolute()))}"
    if options.listen is not None:
        flags += f" --listen {_argument(options.listen)}"
    if options.public_url is not None:
        flags += f" --public-url {_argument(options.public_url)}"
    variables = [f"PATH={os.environ.get('PATH', os.defpath)}"]  # for PostgreSQL's programs
    if project.home.is_lasting:  # The service has no XDG_DATA_HOME, and may get another user.
        variables.append(f"{HOME_SETTING}={project.home.path}")
    values = {
        "User": getpass.getuser(),
        "WorkingDirectory": str(project.root),
        "Environment": " ".join(map(_quote, variables)),
        # -P keeps the project's own Python modules from replacing those of Matriarch.
        "ExecStart": f"{_quote(sys.executable)} -P -m matriarch.cli.main serve --port {options.port}{flags}",
    }
    lines = (line.partition("=") for line in Path(__file__).with_name("matriarch.service").read_text().splitlines())
    unit = "\n".join(name + sign + values.get(name, value).replace("%", "%%") for name, sign, value in lines)
    database = project.saved_database()
    if database is not None and not is_sqlite_url(database.url):  # The server may run in a container.
        unit = unit.replace(" postgresql.service", " postgresql.service docker.service")
    return unit


def _argument(text: str) -> str:
    return _quote(text).replace("$", "$$")


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
