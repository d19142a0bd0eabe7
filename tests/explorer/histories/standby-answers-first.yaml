# A service is blocked in both clusters. Clients move as soon as the standby answers again.
services: {pay: /bba/ca, sql: /ac/aa}
steps:
- 1 annotate east pay failover=west,*
- 14 drop west service=pay 35
- 15 drop north service=pay 20
