"""Overload control. An inbound peer connection passes these limits in order.

1. :mod:`.connection_limiter` bounds the sockets that have not sent a valid request yet.
2. :mod:`.handshake_limiter` rations TLS handshakes of unknown addresses while CPU use is high.
3. :mod:`.load` scores CPU use and queue depth. While the score is high, ``Links.admit`` rejects
   clusters that are neither configured nor connected, and the plan writer slows all but failovers.
4. :mod:`.link_limiter` bounds the established links, per cluster and in total.
5. :mod:`.cpu_shares` delays reads from a cluster that takes more than half of the agent's time.

``TlsListener`` applies the first four and ``Links`` the last. None closes an established link.
"""
