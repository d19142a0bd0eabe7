"""The ports and address families that clients use, and which of them endpoints serve."""

from collections.abc import Collection, Iterable

from clusters.model import Endpoints

_NAMED = 5
Use = tuple[str, tuple[str, str] | None]
"""An address family and a port's name and protocol. An empty family or no port stands for any."""
ANY_USE: Use = ("", None)


def served_uses(
    uses: Collection[Use], parts: Iterable[Endpoints], *, ready: bool = True
) -> set[Use]:
    """Return the pairs of IP family and port in ``uses`` that some endpoint in ``parts`` offers.

    Only ready endpoints count, or only those that are not ready if ``ready`` is false.
    """
    offered: set[Use] = set()
    with_all_ports: set[str] = set()
    for endpoints in parts:
        for ports, own_family, is_ready in endpoints.census:
            if is_ready != ready:
                continue
            for family in ("", own_family):
                offered.add((family, None))
                offered.update((family, (port.name, port.protocol)) for port in ports or ())
                if ports is None:
                    with_all_ports.add(family)
    return {use for use in uses if use in offered or use[0] in with_all_ports}


def named_uses(missing: Collection[Use], uses: Collection[Use]) -> str:
    """Describe the IP families and ports that lack endpoints, as in "IPv6, port http"."""
    served = set(uses).difference(missing)
    families = {family for family, _ in served}
    ports = {port for _, port in served}
    names = set()
    for family, port in missing:
        if port is None or family not in families:
            names.add(family)
        else:
            over = f" over {family}" if port in ports else ""
            names.add(f"port {port[0] or '(unnamed)'}{over}")
    return ", ".join(sorted(names)[:_NAMED]) + (" and more" if len(names) > _NAMED else "")
