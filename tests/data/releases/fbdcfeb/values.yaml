# For helm install; deploy/chart/values.yaml has the rest.
config:
  clusterset: prod
  cluster: east
  peers:
  - cluster: west
    url: https://west.example:7443
