"""An adapter whose arguments are its description and its views after no, one and two writers."""

# ruff: noqa: T201 - an adapter replies on standard output
import json
import sys

DESCRIPTION, VIEWS = map(json.loads, sys.argv[1:])
writers = {}

for line in sys.stdin:
    request = json.loads(line)
    reply = {}
    if request["command"] == "describe":
        reply = {"protocol": 1, "name": "table", "commands": ["receive"], **DESCRIPTION}
    elif request["command"] != "free":
        known = writers.setdefault(request["id"], set())
        if request["command"] == "do":
            known.add(request["replica"])
            reply["messages"] = [request["replica"]]
        elif request["command"] == "receive":
            known.add(request["message"])
        reply["view"] = VIEWS[len(known)]
    print(json.dumps({"seq": request["seq"], **reply}), flush=True)
