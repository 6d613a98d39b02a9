# A three-member cluster on embedded etcd. It needs three nodes and a default StorageClass. See deploy/README.md.
apiVersion: v1
kind: Service
metadata:
  name: holdfastd-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members must find each other to become ready
  selector:
    app.kubernetes.io/name: holdfastd
  ports:
    - {name: raft, port: 4655}
    - {name: status, port: 4656}
---
# Only members may reach the Raft and status ports, because a flood of connections there can disable a member.
# This has no effect unless the cluster's network plugin enforces network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfastd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: holdfastd
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 4653
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: holdfastd
      ports:
        - port: 4655
        - port: 4656
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfastd
spec:
  replicas: 3 # must match --peers; see docs/daemon/deployment.md before changing it
  podManagementPolicy: Parallel # all members must be running to form the cluster
  serviceName: holdfastd-peers
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfastd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfastd
    spec:
      serviceAccountName: holdfastd
      enableServiceLinks: false
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfastd
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: holdfastd
          image: registry.example.com/holdfast # build it from deploy/Dockerfile
          args:
            - --peers=holdfastd-0.holdfastd-peers,holdfastd-1.holdfastd-peers,holdfastd-2.holdfastd-peers
            - --self=$(POD_NAME).holdfastd-peers
            - --peer-certs=/etc/holdfast/peers
            - --data=/data
            - --listen=:4653
            - --tokens=/etc/holdfast/access/tokens
            - --tls-cert=/etc/holdfast/tls/tls.crt
            - --tls-key=/etc/holdfast/tls/tls.key
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: https, containerPort: 4653}
            - {name: raft, containerPort: 4655}
            - {name: status, containerPort: 4656}
          startupProbe:
            httpGet: {scheme: HTTPS, port: https, path: /livez}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe: # does not depend on the store, so an outage causes no restarts
            httpGet: {scheme: HTTPS, port: https, path: /livez}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /healthz}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            preStop: # keep serving until the Service stops routing to this pod
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: tokens, mountPath: /etc/holdfast/access, readOnly: true}
            - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
            - {name: peers, mountPath: /etc/holdfast/peers, readOnly: true}
            - {name: data, mountPath: /data}
      volumes:
        - name: tokens
          secret: {secretName: holdfastd-tokens, defaultMode: 0440}
        - name: tls
          secret: {secretName: holdfastd-tls, defaultMode: 0440}
        - name: peers
          secret: {secretName: holdfastd-peers, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi # the database, a copy of it during defragmentation, and the Raft log
