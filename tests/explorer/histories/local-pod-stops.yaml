# A local pod that stops listening does not move the database in its zone.
services: {web: bac//, sql: b/b/}
steps:
- 15 refuse east pod=web 14
- 23 scale east web aac
