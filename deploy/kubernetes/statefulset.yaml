apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: freecloud
  labels: {app.kubernetes.io/name: freecloud}
spec:
  replicas: 3
  serviceName: freecloud-peers
  # No pod becomes ready alone, so they must start together. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 15
  selector:
    matchLabels: {app.kubernetes.io/name: freecloud}
  template:
    metadata:
      labels: {app.kubernetes.io/name: freecloud}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # the Service's variables would start with FREECLOUD_, as settings do
      terminationGracePeriodSeconds: 45
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Preferred, so that a one-machine cluster works. Two pods on one machine can lose the quorum together.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: freecloud}
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: freecloud}
      containers:
        - name: node
          image: freecloud
          args: [up]
          env:
            - name: FREECLOUD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: FREECLOUD_ADVERTISE
              value: $(FREECLOUD_NAME).freecloud-peers:6700
            - name: FREECLOUD_PEERS # the first one creates the mesh; list every replica
              value: freecloud-0.freecloud-peers,freecloud-1.freecloud-peers,freecloud-2.freecloud-peers
            - {name: FREECLOUD_JOIN_SECRET_FILE, value: /run/join/secret}
            - {name: FREECLOUD_DISCOVERY, value: none}
            - {name: FREECLOUD_NAMES, value: "localhost:6780"} # sign-in links are for `kubectl port-forward`
            - {name: FREECLOUD_LISTEN, value: "0.0.0.0:6700"}
            - {name: FREECLOUD_HTTP, value: "0.0.0.0:6780"}
            - {name: FREECLOUD_INGRESS, value: "0.0.0.0:6781"}
            # A Service can hide its visitors behind a private address, so private apps need `kubectl port-forward`.
            - {name: FREECLOUD_INSIDE, value: "127.0.0.1,::1"}
            - {name: FREECLOUD_SQL, value: "0.0.0.0:6754"}
            - {name: FREECLOUD_S3, value: "0.0.0.0:6790"}
          ports:
            - {name: mesh, containerPort: 6700}
            - {name: gossip, containerPort: 6700, protocol: UDP}
            - {name: api, containerPort: 6780}
            - {name: ingress, containerPort: 6781}
            - {name: sql, containerPort: 6754}
            - {name: s3, containerPort: 6790}
          startupProbe:
            httpGet: {path: /healthz, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          # The API port refuses requests under memory pressure. The command uses the unix socket, which does not.
          livenessProbe:
            exec:
              command: [freecloud, health]
            periodSeconds: 30
            timeoutSeconds: 15
            failureThreshold: 4
          readinessProbe:
            httpGet: {path: /readyz, port: api, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 3
          # Apps and builds run inside this container, and the node offers them its limits.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {cpu: "2", memory: 2Gi}
          # The daemon is root only to give each app a user of its own.
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: join, mountPath: /run/join, readOnly: true}
      volumes:
        - name: tmp
          emptyDir: {sizeLimit: 1Gi}
        - name: join
          secret:
            secretName: freecloud-join
            defaultMode: 256 # 0400, so that apps cannot read it
            items: [{key: secret, path: secret}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
