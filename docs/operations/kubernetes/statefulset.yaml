apiVersion: v1
kind: Service
metadata: { name: shop }
spec:
  clusterIP: None                  # the name stands for the addresses of all pods,
  publishNotReadyAddresses: true   # also of those that are about to join
  selector: { app: shop }
  ports: [{ port: 7711 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: shop }
spec:
  serviceName: shop
  replicas: 3
  selector: { matchLabels: { app: shop } }
  podManagementPolicy: Parallel    # all pods of a new cluster start at once
  template:
    metadata: { labels: { app: shop } }
    spec:
      terminationGracePeriodSeconds: 30   # more than the grace of the program's shutdown
      containers:
        - name: shop
          image: shop:1
          env:
            - { name: LISTEN, value: "0.0.0.0:7711" }
            - { name: SEEDS, value: "shop:7711" }
            - { name: HEALTH, value: "0.0.0.0:7712" }
            - name: SECRET
              valueFrom: { secretKeyRef: { name: shop, key: secret } }
          livenessProbe:
            httpGet: { path: /alive, port: 7712 }
            failureThreshold: 3
          readinessProbe:
            httpGet: { path: /ready, port: 7712 }
            periodSeconds: 2
