"""Valid client authentication rules."""

from __future__ import annotations

GOOD = {
    "hostssl app app 10.0.0.0/8 scram-sha-256": "hostssl app app 10.0.0.0/8 scram-sha-256",
    " host\tall   all all reject  # do not trust others": "host all all all reject",
    'hostnossl "my db#1", shop +readers,"trust" ::1/128 md5': 'hostnossl "my db#1",shop +readers,"trust" ::1/128 md5',
    "host sameuser all 10.1.2.3 255.255.0.0 md5": "host sameuser all 10.1.0.0/16 md5",
    "hostssl all reports .example.com cert": "hostssl all reports .example.com cert",
    "hostssl all käufer samenet md5 clientcert=verify-full": "hostssl all käufer samenet md5 clientcert=verify-full",
}
