"""Reads and changes the state of the guide's PostgreSQL."""

import json

from testbed.install.clusters import RECOVERY
from testbed.install.databases.members import POSTGRES
from testbed.waiting import wait_for

SCOPE = f"--namespace={POSTGRES.namespace}"


def patronictl(cluster, *words):
    return cluster.kubectl(SCOPE, "exec", "postgres-0", "--", "patronictl", *words)


def settled_term(cluster):
    """Wait until both replicas follow the primary, and return its cluster and its timeline."""
    terms = []

    def find():
        rows = json.loads(patronictl(cluster, "list", "--format=json"))
        states = [(row["State"], row.get("TL")) for row in rows]
        if states == [("running", rows[0].get("TL"))] * 3:
            terms.extend((row["Member"], row["TL"]) for row in rows if row["Role"] == "Leader")
        return terms

    wait_for(find, "a primary with two replicas", RECOVERY)
    return terms[0]


def settled_primary(cluster):
    primary, _ = settled_term(cluster)
    return primary


def switch_over(cluster, to):
    if settled_primary(cluster) != to:
        # patronictl also exits with 0 when Patroni refuses.
        printed = patronictl(cluster, "switchover", "--candidate", to, "--force")
        assert f'Successfully switched over to "{to}"' in printed
