# Helm values. See deploy/chart/values.yaml for all options.
config:
  clusterset: prod
  cluster: east
  peers:
  - cluster: west
    url: https://west.example:7443
  target:
    # Set this to false with Cilium before 1.18; see docs/reference/consumers.md.
    fallback: true
