"""Record what the tests compare with, by running the code of the latest release.

Run it only to cover more of a release, never to make a failing test pass.
"""

from __future__ import annotations

import argparse
import json
import tempfile
from pathlib import Path

from tests.compat.recorders import public_surface, state_0_7
from tests.compat.release import LATEST, Checkout

RECORDERS = {"surface": public_surface.record, "state": state_0_7.record}
"""By name. The result goes into NAME.json. A recorder may also write NAME.tar.xz."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", choices=RECORDERS)
    name = parser.parse_args().name
    with tempfile.TemporaryDirectory() as folder:
        recorded = RECORDERS[name](LATEST, Checkout(LATEST.check_out(Path(folder))))
    (LATEST.data / f"{name}.json").write_text(json.dumps(recorded, indent=1) + "\n")


if __name__ == "__main__":
    main()
