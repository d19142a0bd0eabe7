"""Level-based controllers that export local services and import remote ones.

``exporter`` publishes the local services, and ``unknown_exports`` covers the time in which it
cannot list the ServiceExports.

For imports, a change queues a key (``queue_keys``). ``plan_writer`` takes it and calls
``service_planner``, which ``assembly`` connects to the modules of the first three steps:

1. ``inventory`` reads a ``service_view`` from the local cluster, the replica (``remote_view``) and
   the written slices (``own_slices``). ``unexported_imports`` keeps a ServiceImport for a while
   after its last export. ``signers`` hides what a refused key signed, and ``reused_addresses``
   the addresses of a stale cluster that another service has now.
2. ``router`` runs the routing function on the ``route_inputs``, in which ``name_holders`` gives
   each hostname to one cluster. ``policy_reader`` finds the policy, which ``known_policies`` and
   ``held_lists`` remember, and ``single_writers`` follows a database's primary.
   ``probe_source`` connects the router to the prober. ``probe_results`` and ``changed_copies`` tell
   which services and clusters a change concerns.
3. ``renderers`` turns the routes into writes.
4. ``write_order`` sorts the writes so that traffic moves without a gap. ``plan_writer`` executes
   them, unless ``switches`` finds them outdated or ``gap_guard`` misses a replacement.
   Outside the canary namespaces, ``shadow`` only compares them with the existing slices.

``notices`` warns users of what they should repair, and ``client_routes`` tells reports which routes
have clients.
"""
