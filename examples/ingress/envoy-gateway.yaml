# Turns off Envoy's panic mode, in which it also uses endpoints that are not ready.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: BackendTrafficPolicy
metadata:
  name: cart
  namespace: shop
spec:
  targetRefs:
    - {group: gateway.networking.k8s.io, kind: HTTPRoute, name: cart}
    - {group: gateway.networking.k8s.io, kind: HTTPRoute, name: cart-health}
  healthCheck:
    panicThreshold: 0
