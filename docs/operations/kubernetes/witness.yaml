apiVersion: apps/v1
kind: Deployment
metadata: { name: shop }
spec:
  replicas: 2
  selector: { matchLabels: { app: shop } }
  strategy: { rollingUpdate: { maxUnavailable: 0, maxSurge: 1 } }
  template:
    metadata: { labels: { app: shop } }
    spec:
      terminationGracePeriodSeconds: 30   # longer than the grace period of Shutdown::graceful
      containers:
        - name: shop
          image: shop:1
          env:
            - { name: LISTEN, value: "0.0.0.0:7711" }
            - { name: HEALTH, value: "0.0.0.0:7712" }
            - name: DATABASE_URL
              valueFrom: { secretKeyRef: { name: shop, key: database-url } }
            - name: SECRET
              valueFrom: { secretKeyRef: { name: shop, key: secret } }
          livenessProbe:
            httpGet: { path: /livez, port: 7712 }
            failureThreshold: 3
          readinessProbe:
            httpGet: { path: /readyz, port: 7712 }
            periodSeconds: 2
