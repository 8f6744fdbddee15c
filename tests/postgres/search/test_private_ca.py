"""The image's Python verifies certificates more strictly than curl does, unless a client relaxes that."""

import json
from pathlib import Path


def test_clients_accept_a_ca_without_a_key_usage_and_no_other_ca(pg_rootfs):
    script = Path(__file__).with_name("private_ca_clients.py").read_text()
    offline = {"AWS_EC2_METADATA_DISABLED": "true", "NO_GCE_CHECK": "true"}
    reached = json.loads(pg_rootfs.run(["python", "-"], stdin=script, env=offline))
    assert reached == {"right": ["search", "s3", "azure", "gcs"], "other": []}
