# Helm values. See deploy/chart/values.yaml for all options.
config:
  clusterset: prod
  cluster: east
  peers:
  - cluster: west
    url: https://west.example:7443
