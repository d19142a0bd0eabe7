"""Builds the parts of an agent's status that the harness reads."""


def cluster(name, *, services=2, stamp=7):
    """Return a cluster's row. Without a ``stamp`` it has no head."""
    head = None if stamp is None else {"epoch": "1", "stamp": f"{name}:{stamp}"}
    return {"cluster": name, "services": services, "head": head}


def status(*rows, ready=True, peers=()):
    """Return a status. ``peers`` are the states of its connections."""
    return {
        "agent": {"ready": ready},
        "clusters": list(rows),
        "peers": [{"state": state} for state in peers],
    }


def two_regions(**of_mesa):
    """Return the statuses of two converged regions, with overrides for mesa."""
    return {
        "fjord": status(cluster("fjord"), cluster("mesa"), peers=("connected",)),
        "mesa": status(
            cluster("fjord"),
            cluster("mesa"),
            **{"peers": ("connected",)} | of_mesa,
        ),
    }
