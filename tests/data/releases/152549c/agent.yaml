# Agent of the cluster east; relative paths are relative to this file.
clusterset: "prod"
cluster: "east"
region: "east"
listen: "0.0.0.0:7443"  # peers, mutual TLS only
operator: "127.0.0.1:7480"  # what the command asks: --agent ADDRESS
health: "0.0.0.0:7481"  # /healthz /readyz /metrics; null = off
state: state
peers:
  - {cluster: "west", url: "https://west.example:7443"}
tls: {certificate: tls.crt, key: tls.key, trust_bundle: ca.crt}
source:  # what this cluster offers: the manifests in this folder
  kind: directory
  path: source
  export: all
target:  # what the other clusters offer is written here
  mode: directory
  path: target
stale: {policy: keep, after: 60s}
