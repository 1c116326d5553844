"""How long a grant is valid, and what may be sent under it."""

from __future__ import annotations

#: Seconds for which a grant is valid. `funker keys rm` waits until the key's grants have expired.
GRANT_TTL_S = 3.0
#: Calls with a larger body go through the router.
MAX_GRANTED_BODY_BYTES = 64 * 1024
