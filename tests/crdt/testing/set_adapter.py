"""An adapter for a grow-only set, whose first argument names a fault to commit.

A second argument changes its description.
"""

# ruff: noqa: T201 - an adapter replies on standard output
import json
import os
import subprocess
import sys
import time

FAULT = sys.argv[1]
DESCRIPTION = {
    "protocol": 1,
    "name": "set",
    "operations": {"add": ["key"], "add again": [["k", "l"]]},
    "commands": ["receive", "copy", "merge", "dump", "load", "invariant"],
}
NONSENSE = {
    "no view": {},
    "unknown field": {"view": [], "mesages": []},
    "messages": {"view": [], "messages": "k"},
    "silent": {"view": ["k"]},
    "nan": {"view": float("nan")},
    "seq": {"view": [], "seq": 0},
}
NULLS = dict.fromkeys(["view", "messages", "skip", "error", "data", "delivery", "meaning"])
sets = {}


def misbehave():
    print("last words", file=sys.stderr, flush=True)
    if FAULT == "crash":
        sys.exit(3)
    if FAULT == "signal":
        os.kill(os.getpid(), 9)
    if FAULT == "stray":
        print("debug: adding")
    if FAULT == "hang":
        child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"])
        print("pids", os.getpid(), child.pid, file=sys.stderr, flush=True)
        time.sleep(60)


def do(request):
    held = sets[request["id"]]
    (element,) = request["arguments"]
    misbehave()
    if FAULT in NONSENSE:
        return NONSENSE[FAULT]
    if request["operation"] == "add again" and (element not in held or FAULT == "idle"):
        return {"skip": True}
    if FAULT == "throw" and len(held) == 2:
        return {"error": "Error: full\n    at add (set.js:1)"}
    if FAULT == "late skip" and request["operation"] == "add again" and request["time"] == 2:
        return {"skip": True}
    if FAULT == "forget" and element == "m":
        return {"view": sorted(held)}
    held.add(element)
    return {"view": sorted(held), "messages": [element]}


def is_struck(request):
    """Whether a fault such as "exit in merge" applies, which takes two elements."""
    held = sets.get(request.get("id"), set()) | sets.get(request.get("source"), set())
    size = 0 if FAULT.startswith("always") else 2
    return FAULT.endswith(f" in {request['command']}") and len(held) >= size


def strike():
    if "sleep" in FAULT:
        time.sleep(60)
    if "exit" in FAULT:
        sys.exit("last words")
    return {"nonsense": 1} if "nonsense" in FAULT else {"error": "struck"}


def answer(request):
    match request:
        case {"command": "describe"}:
            changes = sys.argv[-1]
            return DESCRIPTION | (json.loads(changes) if changes.startswith("{") else {})
        case {"command": "do"}:
            return do(request)
        case {"command": "free", "id": handle}:
            del sets[handle]
            return {}
        case {"command": "dump", "id": handle}:
            return {"data": [] if FAULT == "dump" else sorted(sets[handle])}
        case {"command": "invariant", "id": handle}:
            return {"error": "not empty"} if FAULT == "invariant" and sets[handle] else {}
        case {"command": "new" | "load", "id": handle}:
            sets[handle] = set(request.get("data", ()))
        case {"command": "copy" | "merge", "id": handle, "source": source}:
            sets[handle] = sets.get(handle, set()) | sets[source]
        case {"command": "receive", "id": handle, "message": element}:
            sets[handle] = {element} | (set() if FAULT == "overwrite" else sets[handle])
    return {"view": sorted(sets[request["id"]])}


def lines():
    """Yield the requests, as read by adapters that may expect only one at a time."""
    if not FAULT.startswith("reads"):
        yield from sys.stdin
    while chunk := os.read(0, 2**16):
        batch = chunk.splitlines()
        if FAULT == "reads and counts":
            with open(sys.argv[2], "a", encoding="utf-8") as counts:  # noqa: PTH123 - starts faster
                print(len(batch), file=counts)
        if FAULT == "reads ahead of slow merges":  # As a handler that awaits for each element.
            batch.sort(key=lambda line: b'"merge"' in line and json.loads(line)["seq"] > 50)
        ways = {"reads chunks": [chunk], "reads one": batch[:1], "reads backwards": batch[::-1]}
        yield from ways.get(FAULT, batch)


for line in lines():
    asked = json.loads(line)
    absent = NULLS if FAULT == "nulls" else {}
    reply = strike() if is_struck(asked) else answer(asked)
    print(json.dumps({"seq": asked["seq"], **absent, **reply}), flush=True)
