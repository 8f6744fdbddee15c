"""A dry run of a Restore from a store fails where its Job would wait for a Secret."""

import base64
from unittest.mock import AsyncMock

import pytest

from matriarch.cli.kubernetes.restore_dry_run import check_restore
from matriarch.common.errors import Refused

SECRETS = {"s3": {"ACCESS_KEY_ID": b"id", "SECRET_ACCESS_KEY": b"secret"}, "key": {"key": b"ab" * 32}}
STORE = {"s3": {"bucket": "backups", "credentials": {"secretName": "s3"}}, "keySecret": {"name": "key"}}
RESTORE = {"metadata": {"namespace": "prod"}, "spec": {"source": {"store": STORE}, "target": {"cluster": "orders"}}}


def kube_without(missing):
    def get(_kind, _namespace, name):
        data = {key: base64.b64encode(value).decode() for key, value in SECRETS[name].items()}
        return None if name == missing else {"data": data}

    return AsyncMock(get=AsyncMock(side_effect=get))


@pytest.mark.parametrize("missing", SECRETS)
async def test_a_missing_secret_is_refused(missing):
    await check_restore(kube_without(None), RESTORE)
    with pytest.raises(Refused) as refusal:
        await check_restore(kube_without(missing), RESTORE)
    assert refusal.value.reason == "MissingSecret"
