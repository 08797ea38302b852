apiVersion: v1
kind: Service
metadata: { name: shop }
spec:
  clusterIP: None                  # headless: the name resolves to the addresses of all pods,
  publishNotReadyAddresses: true   # including those that have not joined yet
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
  podManagementPolicy: Parallel    # start all pods of a new cluster at once
  minReadySeconds: 15   # a pod that cannot start its grains fails its readiness probe within this time
  template:
    metadata: { labels: { app: shop } }
    spec:
      terminationGracePeriodSeconds: 30   # more than preStop + the grace period of Shutdown::graceful + 7 s
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor               # a failed or drained host does not count
          labelSelector: { matchLabels: { app: shop } }
      containers:
        - name: shop
          image: shop:1
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          resources:
            requests: { cpu: "1", memory: 512Mi }
            limits: { memory: 512Mi }
          lifecycle:
            preStop: { exec: { command: [sleep, "5"] } }
          env:
            - { name: LISTEN, value: "0.0.0.0:7711" }
            - { name: SEEDS, value: "shop:7711" }
            - { name: HEALTH, value: "0.0.0.0:7712" }
            - name: SECRET
              valueFrom: { secretKeyRef: { name: shop, key: secret } }
          livenessProbe:
            httpGet: { path: /livez, port: 7712 }
            failureThreshold: 3
          readinessProbe:
            httpGet: { path: /readyz, port: 7712 }
            periodSeconds: 2
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: shop }
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: { matchLabels: { app: shop } }
