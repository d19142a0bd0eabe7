"""Measures failover and the cost of probes at production size; see ``python -m bench.fleet -h``.

- Fleets. The clients' cluster runs the same services as the remote ones, in three zones. Four
  services in five have two or three pods, and one in 40 has 100 to 300. Every fifth namespace
  blocks probes, and its pods count too when their nodes fail. With one remote cluster, half of the
  services keep it in reserve.
- Faults. They affect one remote cluster, whose dead pods stay Ready, and up to four services
  together. Meanwhile each service rolls every 30 minutes on average, one pod in 400 always refuses
  connections, and as many crash repeatedly.
- CPU and memory for probing are the difference from the same idle fleet with probes off, over 30 s.
  Memory is the size of the Python objects, divided by the endpoints of all clusters.
- With sockets (``sockets``), three agent processes read and write directories. The leader has no
  pods of its own, and probes one local listener. Its CPU time is the mean of 3 periods of 10 s.
"""
