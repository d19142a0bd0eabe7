# Agent configuration for cluster east. Paths are relative to this file.
clusterset: "prod"
cluster: "east"
region: "east"
listen: "0.0.0.0:7443"  # peer connections (mutual TLS)
operator: "127.0.0.1:7480"  # operator API; pass this address to --agent
health: "127.0.0.1:7481"  # /healthz, /readyz and /metrics, without authentication
state: state
peers:
  - {cluster: "west", url: "https://west.example:7443"}
tls: {certificate: tls.crt, key: tls.key, trust_bundle: ca.crt}
source:  # export the services defined by the manifests in this directory
  kind: directory
  path: source
  export: all
target:  # write the endpoints imported from other clusters to this directory
  mode: directory
  path: target
