"""Record what the tests compare with, by running the code of a release.

Run it only to cover more of a release, never to make a failing test pass.
"""

from __future__ import annotations

import argparse
import json
import tempfile
from pathlib import Path

from tests.compat.recorders import (
    backups,
    migrations,
    projects,
    public_surface,
    servers,
    state,
    state_0_6,
    state_0_7,
    stores,
)
from tests.compat.release import V0_3_FIRST, V0_3_SECOND, V0_4, V0_5, V0_6, V0_7, Checkout

RECORDERS = {
    V0_3_FIRST: {"stores": stores.record},
    V0_3_SECOND: {"migrations": migrations.record, "backups": backups.record, "state": state.record},
    V0_4: {"state": state.record},
    V0_5: {"projects": projects.record, "servers": servers.record},
    V0_6: {"state": state_0_6.record},
    V0_7: {"surface": public_surface.record, "state": state_0_7.record},
}
"""By release and name. The result goes into NAME.json. A recorder may also write NAME.tar.xz."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)
    for release, recorders in RECORDERS.items():
        command = commands.add_parser(str(release))
        command.add_argument("name", choices=recorders)
        command.set_defaults(release=release)
    arguments = parser.parse_args()
    release = arguments.release
    name = arguments.name
    with tempfile.TemporaryDirectory() as folder:
        recorded = RECORDERS[release][name](release, Checkout(release.check_out(Path(folder))))
    (release.data / f"{name}.json").write_text(json.dumps(recorded, indent=1) + "\n")


if __name__ == "__main__":
    main()
