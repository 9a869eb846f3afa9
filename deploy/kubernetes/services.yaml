# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: relais
spec:
  selector:
    app.kubernetes.io/name: relais
  ports:
    - {name: api, port: 7700}
---
# Gives each pod a stable DNS name.
apiVersion: v1
kind: Service
metadata:
  name: relais-nodes
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: relais
  ports:
    - {name: quic, port: 7800, protocol: UDP}
