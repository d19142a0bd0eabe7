"""Level-based controllers that export local services and import remote ones.

``exporter`` publishes the local services. All other modules import, and ``assembly`` connects them.
A change only queues a key (``queue_keys``). ``plan_writer`` takes it and calls ``service_planner``:

1. ``inventory`` reads a ``service_view`` from the local cluster, the replica (``remote_view``) and
   the written slices (``own_slices``). ``unknown_exports`` and ``unexported_imports`` cover the
   times at which an export is not known yet, or has just ended.
2. ``router`` runs the routing function on the ``route_inputs``, in which ``name_holders`` gives
   each hostname to one cluster. ``probe_source`` connects the router to the prober, and
   ``skipped_ports`` finds the ports that probes leave alone. ``probe_results``, ``node_index`` and
   ``changed_copies`` tell which services and clusters a change concerns.
3. ``renderers`` turns the routes into writes. ``shared_addresses`` settles an address that several
   clusters publish.
4. ``write_order`` sorts the writes so that traffic moves without a gap. ``plan_writer`` executes
   them, unless ``switches`` finds them outdated or ``gap_guard`` misses a replacement.
   ``shadow`` only compares them with the existing slices.

``service_warnings``, ``name_warnings``, ``coverage_gaps``, ``unused_pods`` and ``lost_annotations``
find what users should repair. ``events`` reports that, and each failover, as Kubernetes Events.
"""
