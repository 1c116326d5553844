"""A case for each admission policy that an adopted service can have, and for all together."""

import pytest

from funker.spec.policies.http_settings import POLICY_ROWS

#: For each: a valid value, and whether requests fail instead of bypassing it in an outage.
_CASES = {"allow_ips": ("192.0.2.7", True), "rate_limit": ("100/m", False)}

each_policy = pytest.mark.parametrize(
    ("labels", "fails_closed"),
    [
        *(
            pytest.param({row.label: _CASES[key][0]}, _CASES[key][1], id=key)
            for key, row in POLICY_ROWS.items()
            if row.policy and row.policy.adopted != "unsupported"
        ),
        pytest.param(
            {
                row.label: _CASES[key][0]
                for key, row in POLICY_ROWS.items()
                if row.policy and row.policy.adopted != "unsupported"
            },
            True,
            id="all",
        ),
    ],
)
