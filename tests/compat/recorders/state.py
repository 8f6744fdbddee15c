"""Record the state that takes more than a command to write, with a script that imports the release's modules."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from dev.containers import rootfs
from dev.host import PROJECT
from tests.compat.postgres import workspace
from tests.compat.release import V0_3_SECOND, V0_4, Checkout, Release

SCRIPTS = {V0_3_SECOND: "write_state_0_3.py", V0_4: "write_state_0_4.py"}


def record(release: Release, checkout: Checkout) -> dict[str, Any]:
    # The release comes first. This checkout only supplies the modules of tests/compat that the release lacks.
    path = os.pathsep.join(map(str, (checkout.package.parent, checkout.root, PROJECT)))
    with workspace() as folder:
        command = [sys.executable, "-P", Path(__file__).with_name(SCRIPTS[release]), folder, rootfs.ensure().path]
        subprocess.run(command, env=checkout.environment({"PYTHONPATH": path}), check=True, timeout=600)
        release.pack("state", folder / "out")
        return json.loads((folder / "state.json").read_text())
