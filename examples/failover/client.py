#!/usr/bin/env python3
"""Send HTTP requests, and show which clusters respond."""

import argparse
import sys
import time
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection, HTTPException

BATCH = 20


def ask(connection: HTTPConnection) -> str:
    """Return the name of the cluster that responds, or "failed". Connects if necessary."""
    try:
        connection.request("GET", "/")
        return connection.getresponse().read().decode().strip()
    except (OSError, HTTPException):
        connection.close()
        return "failed"


def request(host: str) -> str:
    """Send one request on a new connection."""
    with closing(HTTPConnection(host, timeout=1)) as connection:
        return ask(connection)


def keep_asking(host: str) -> None:
    """Reuse one connection until it fails, as a connection pool does."""
    connection = HTTPConnection(host, timeout=5)
    while True:
        answer = ask(connection)
        print(time.strftime("%H:%M:%S"), answer, flush=True)  # noqa: T201 - the program's output
        time.sleep(2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("host", metavar="HOST[:PORT]")
    parser.add_argument("--until", nargs="+", help="repeat until exactly these clusters respond")
    parser.add_argument("--timeout", type=float, default=200, help="seconds until exit status 1")
    parser.add_argument("--pooled", action="store_true", help="use one connection, and never exit")
    options = parser.parse_args()
    if options.pooled:
        keep_asking(options.host)
    deadline = time.monotonic() + options.timeout
    while True:
        counts = Counter(request(options.host) for _ in range(BATCH))
        line = " ".join(f"{name}={count}" for name, count in sorted(counts.items()))
        print(line, flush=True)  # noqa: T201 - the program's output
        if not options.until or set(counts) == set(options.until):
            return
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for responses from exactly {', '.join(options.until)}")
        time.sleep(1)


if __name__ == "__main__":
    main()
