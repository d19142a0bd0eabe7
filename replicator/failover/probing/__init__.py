"""The failure detector: TCP probes and their verdicts.

``docs/development/detector.md`` defines the terms and follows one outage through the code.
Only ``prober``, ``sender``, ``dialer``, ``handshake`` and ``source_address`` wait or do I/O.

Data flows one way, once per tick of ``reachability``:

1. ``reader`` turns the published endpoints into targets, and sorts those into ``groups``: the
   cluster, its zones, nodes, services, ports and endpoints. ``levels`` has the times of each kind.
   ``publication`` and ``ports`` say which endpoints and ports of a service probes can test.
2. ``schedule`` serves the groups in doubt and then those that are due in ``routine``. ``choice``
   decides which of a group's targets gets the probe, and ``usage`` which services get more.
3. ``sender`` runs the probe, and asks the standby too where ``second_opinion`` calls for that.
   ``latency`` gives the timeout. ``dialer`` connects, through ``handshake`` where the server must
   not notice, and returns a ``result``.
4. ``table`` counts each result for all groups of its target, in a ``series``. ``noise`` and
   ``congestion`` estimate how many failures in a row a lossy path or a busy pod explains.
5. ``outage`` decides whether a series shows an outage. ``verdicts`` moves each group through the
   phases in ``recovery``. ``packet_loss`` judges a path that answers badly. ``headroom`` finds the
   services that can take no more traffic, and ``checks`` the recovery delays that must be served.
6. ``report`` presents the verdicts to routing, and ``saved_state`` to the checkpoint.

``eligibility`` and ``local_cluster`` say which groups are probed and may get verdicts at all.
``silence`` decides whether a silent agent is evidence, and ``proxy_check`` whether a SYN proxy
answers for its dead cluster.
``doubtful`` finds the services that never answered, and those whose list is out of date.
``survivors`` finds the machines that still answer in a lost cluster or zone.
``families`` indexes the services that have never accepted in one IP family, and ``refusals`` finds
the ports on which nothing has ever listened, both for reports.
``stalls`` tells when the loop itself runs too late for failures to count, and ``local_errors`` when
probes cannot be sent. ``source_address`` asks the kernel whether an address can be dialed at all.
``quarantine`` keeps a service that meets a bug out of its cluster's probes.

A tick touches only the groups that are due for a probe or have news, never the whole table.
"""
