# A drain with a restart, a dark region and a new leader take no member's name.
services: {}
members: {etcd: a/a/a, nats: a/ab/a}
steps:
- 12 drain west all evacuate 30
- 15 rollout west etcd recreate
- 15 rollout west nats recreate
- 20 cut north 25
- 30 leader east kill new-disk
