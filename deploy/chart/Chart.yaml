apiVersion: v2
name: crdt-replicator
description: Replicates service endpoints between clusters
type: application
version: 1.14.0
appVersion: 1.14.0
