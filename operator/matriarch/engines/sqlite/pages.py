"""Entry point of the sidecar that ships changed pages. Controllers write this module's name into Pods."""

import sys

from matriarch.backup.sqlite.pages.sidecar import main
from matriarch.common.errors import Refused
from matriarch.common.pod_namespace import require_own_namespace

if __name__ == "__main__":
    try:
        require_own_namespace()
    except Refused as error:
        sys.exit(str(error))
    main()
