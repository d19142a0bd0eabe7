apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: cart-health
  namespace: shop
spec:
  parentRefs:
    - name: public
  hostnames: [health.shop.example]
  rules:
    - matches:
        - path: {type: Exact, value: /ready}
      backendRefs:
        - {name: cart-health, port: 80}
