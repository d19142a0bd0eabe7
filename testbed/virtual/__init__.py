"""Runs agents in one process, with virtual time and with links and objects in memory.

``AgentHarness`` has the faults ``kill``, ``freeze``, ``cut_links``, ``network``, and with
``probes=True``, ``faults``. ``ApiServerHarness`` adds ``apis[CLUSTER].faults``, and ``dropped`` for
probes. ``TlsAgentHarness`` has ``reissue``, ``trust``, ``set_clock``, ``undialled`` and
``without_alerts``. In that order, their ``settle()`` waits for synced agents and then 15 s, for 5
s, and for a link or a failed handshake with each peer.

- ``deploy`` runs a service. Its options are in ``directory_clusters.py`` and, for API servers, in
  ``modelled_clusters.py``. If a test on directories needs exact addresses, ``export`` writes a
  slice with them.
- Virtual time stands still while a thread works, so run the CLI with ``command``, or ``document``
  for its JSON output, and other blocking clients with ``run_client``.
- Add a fault or a variation as an option, not as a subclass. ``settings`` configures all agents,
  ``overrides`` one agent, and ``unlisted`` removes peers. ``simulate_probes`` fails any probe, and
  ``use_modelled_clusters`` puts agents with real TLS on API servers.
- ``tests/integration/clustersets.py`` has common starting states.
"""
