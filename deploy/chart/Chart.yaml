apiVersion: v2
name: crdt-replicator
description: Replicates service endpoints between clusters
type: application
version: 2.2.0
appVersion: 2.2.0
