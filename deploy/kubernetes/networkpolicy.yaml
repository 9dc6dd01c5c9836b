# Only nodes can reach the cluster port. Everybody can reach the other ports, where requests need a login by default.
# This has an effect only if the network of the Kubernetes cluster supports policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: roster
  labels:
    app.kubernetes.io/name: roster
    app.kubernetes.io/instance: roster
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: roster
      app.kubernetes.io/instance: roster
  policyTypes: [Ingress]
  ingress:
  - ports:
    - {protocol: TCP, port: http}
    - {protocol: TCP, port: grpc}
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: roster
          app.kubernetes.io/instance: roster
    ports:
    - {protocol: TCP, port: cluster}
