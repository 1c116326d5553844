import os
import sys
import time
from urllib.request import Request, urlopen

import money


def handle(request, do="", x=0):
    if request.content_type == "application/octet-stream":
        return request.body
    if request.content_type == "text/csv":
        return f"{len(request.body)} bytes of CSV"
    if do == "add":
        return {"sum": x + 1}
    if do == "call":
        token = {"Authorization": f"Bearer {os.environ['FUNKER_TOKEN']}"}
        url = f"{os.environ['FUNKER_URL']}/function/double?x={x}"
        with urlopen(Request(url, headers=token)) as response:
            return int(response.read())
    if do == "library":
        return money.total(x)
    if do == "fail":
        raise ValueError("no such price")
    if do == "sleep":
        time.sleep(60)
    if do == "crash":
        os.abort()
    print("a word to the log", file=sys.stderr)
    return None
