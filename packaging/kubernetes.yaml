# Three nodes in Kubernetes 1.28 or newer, each on a machine of its own. First build the image as docs/operations/deploy.md says, push it to
# your registry, and write its name below. docs/operations/kubernetes.md#manifest has the commands that create the Secrets
# and the ConfigMap.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
  labels: &labels
    app.kubernetes.io/name: holdfast
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  serviceName: holdfast-nodes
  # Change it here, not with `kubectl scale`, which the next `kubectl apply` would undo.
  replicas: 3
  # The pods are holdfast-1, -2 and -3: their numbers are the node ids, which begin with 1.
  ordinals:
    start: 1
  # No pod is ready before the bootstrap, which needs all three.
  podManagementPolicy: Parallel
  # A rolling update would stop a pod while another one is down. After a change, run:
  #   packaging/restart-pods app.kubernetes.io/name=holdfast
  updateStrategy:
    type: OnDelete
    # Removes the default from a StatefulSet that has used rolling updates.
    rollingUpdate: null
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      # preStop, then server.drain (10 s), then up to 10 s for closing files.
      terminationGracePeriodSeconds: 60
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: *labels
      containers:
        - name: holdfast
          image: registry.example.org/holdfast:0.7.0
          # For `restore` and `recover`, replace this by `command: [sleep, infinity]`, and remove the startup and
          # liveness probes.
          args: [serve]
          terminationMessagePolicy: FallbackToLogsOnError
          ports:
            - name: http
              containerPort: 4437
          # A node starts only if this ConfigMap sets either HOLDFAST_ACCESS_RULES=/run/secrets/holdfast/access/access.toml,
          # or HOLDFAST_ACCESS_REQUIRED=false, which lets everyone who reaches the pods read, write and delete all streams.
          # It is optional so that the node, rather than Kubernetes, reports what is missing.
          envFrom:
            - configMapRef:
                name: holdfast
                optional: true
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: HOLDFAST_SERVER_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: HOLDFAST_SERVER_ADVERTISE
              value: $(POD_NAME).holdfast-nodes.$(POD_NAMESPACE).svc:4437
            - name: HOLDFAST_CLUSTER_NAME
              value: streams
            - name: HOLDFAST_CLUSTER_BOOTSTRAP_NODE_ID
              value: "1"
            # The same list for all nodes. Those that are added later find the cluster through these three.
            - name: HOLDFAST_CLUSTER_ROUTES
              value: holdfast-1.holdfast-nodes:4437,holdfast-2.holdfast-nodes:4437,holdfast-3.holdfast-nodes:4437
            # No cluster is bootstrapped while any pod behind this Service belongs to one.
            - name: HOLDFAST_CLUSTER_HEADLESS_SERVICE_HOST
              value: holdfast-nodes.$(POD_NAMESPACE).svc
            # Keeps other pods out of the cluster, and encrypts what its nodes send each other.
            - name: HOLDFAST_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: holdfast
                  key: cluster-secret
            - name: HOLDFAST_CLUSTER_PREVIOUS_SECRET
              valueFrom:
                secretKeyRef:
                  name: holdfast
                  key: previous-cluster-secret
                  optional: true
            - name: HOLDFAST_LOG_FORMAT
              value: json
            # The memory limit below must cover 1280Mi of caches and buffers, 512Mi of http.max_read_memory, and 24Ki for
            # each of these live readers.
            - name: HOLDFAST_HTTP_MAX_WAITERS
              value: "98000"
            # One for each live reader, and 10,000 for other clients.
            - name: HOLDFAST_HTTP_MAX_CONNECTIONS
              value: "108000"
          # With tls.certificate, add `scheme: HTTPS` to each httpGet. Probes need no client certificate.
          # Only readiness depends on other nodes.
          startupProbe:
            httpGet: &alive
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: *alive
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz/serving
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # The listener closes with SIGTERM: until then, the services have to forget this pod.
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/holdfast
            - name: tmp
              mountPath: /tmp
            - name: holdfast-access
              mountPath: /run/secrets/holdfast/access
              readOnly: true
      volumes:
        # For archives, and the scratch directory of `holdfast backup`.
        - name: tmp
          emptyDir: {}
        - name: holdfast-access
          secret:
            secretName: holdfast-access
            optional: true
            # 0440: readable through fsGroup.
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 50Gi
---
# For clients: any node that can serve them.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
  labels: &labels
    app.kubernetes.io/name: holdfast
spec:
  selector: *labels
  ports:
    # Peers use the same port of the pods, for which a service mesh accepts only one protocol.
    - name: http
      appProtocol: tcp
      port: 4437
      targetPort: http
---
# For the nodes: a name for each pod, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-nodes
  labels: &labels
    app.kubernetes.io/name: holdfast
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: *labels
  ports:
    # The peer protocol is not HTTP, so a service mesh must not parse it.
    - name: tcp-peers
      appProtocol: tcp
      port: 4437
      targetPort: http
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: holdfast
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
