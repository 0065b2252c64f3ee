# Keep your values in a file, and pass it to every `helm upgrade`: with --set alone, all other values return to these defaults.
image:
  # Build the image as docs/operations/deploy.md says, and push it to your registry.
  repository: registry.example.org/holdfast
  # Default: the chart's appVersion.
  tag: ""
  pullSecrets: []

cluster:
  name: streams
  # Fixed at bootstrap. A cluster can use at most `groups` times `voters` storage nodes: see docs/operations/clusters.md#number-of-groups.
  groups: 4
  # Applies at bootstrap. Afterwards, run `holdfast cluster set voters=N`.
  voters: 3
  # An existing Secret with the key `cluster-secret`, with which nodes authenticate each other. During a rotation
  # (docs/operations/security.md#rotate-the-cluster-secret), it also has the key `previous-cluster-secret`.
  secretName: holdfast

# Values of the node label `zoneLabel`. Each zone gets a StatefulSet, and the position of a zone determines the numbers of its nodes:
# 101 and up in the first, 201 and up in the second. So an upgrade can only append to this list, and only if it is not empty.
zones: []
zoneLabel: topology.kubernetes.io/zone

storage:
  # The number of nodes without zones: at least 3, or 1 for a trial.
  replicas: 3
  # The number of nodes in each zone. To lower either number, see `removedNodes`.
  replicasPerZone: 1
  volume:
    # To enlarge existing volumes, see docs/operations/kubernetes.md#enlarge-volumes.
    size: 50Gi
    # With zones, the class needs `volumeBindingMode: WaitForFirstConsumer`.
    storageClassName: ""
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      # Determines `http.max_waiters` and `http.max_connections`: 1280Mi for caches and buffers, `http.max_read_memory`
      # (512Mi, unless `env` sets it), and 24Ki for each live reader.
      # With `envFrom`, set HOLDFAST_HTTP_MAX_CONNECTIONS yourself.
      memory: 4Gi
  nodeSelector: {}
  tolerations: []
  # Never schedules two storage nodes on one machine. Disable it only for a trial.
  onePerMachine: true
  # OnDelete: pods are updated when packaging/restart-pods restarts them.
  # RollingUpdate, only without zones: Kubernetes restarts them, even while a pod is down. `helm upgrade` checks that
  # none is, but `helm template`, `helm rollback` and `kubectl rollout restart` do not.
  # Default: the strategy of the installed StatefulSet, or else RollingUpdate without zones. With Argo CD, set OnDelete.
  updateStrategy: ""

# Nodes that store no streams, numbered from 1001, behind the service NAME-edge.
edge:
  replicas: 0
  # For the identity of the node.
  volume:
    size: 2Gi
    storageClassName: ""
  resources:
    requests:
      cpu: 500m
      memory: 512Mi
    limits:
      memory: 4Gi
  nodeSelector: {}
  tolerations: []
  # Like `service`, for the service NAME-edge.
  service:
    type: ClusterIP
    annotations: {}

tls:
  # An existing Secret with the keys `tls.crt` and `tls.key`. Clients and probes then use HTTPS.
  secretName: ""

# Set one of these two, unless `env` configures JWTs.
access:
  # An existing Secret with the key `access.toml`, which has the access rules: see docs/operations/security.md.
  secretName: ""
  # If false, everyone who reaches the pods may read, write and delete all streams.
  required: true

# Cold storage and continuous backup: see docs/operations/cold.md. `bucket` enables them.
s3:
  bucket: ""
  prefix: ""
  region: ""
  # For object stores other than AWS, most of which need `addressing: path`.
  endpoint: ""
  addressing: host
  # An existing Secret with the keys `access-key-id` and `secret-access-key`. Default: the AWS credential chain, as for `serviceAccount`.
  secretName: ""

# The service NAME, for clients of the storage nodes.
service:
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  annotations: {}

# Routes to the edge nodes if there are any, and otherwise to the storage nodes. `host` enables it.
ingress:
  host: ""
  className: ""
  # Path prefixes. Add those of buckets that clients address without /v1. `/` also exposes the console and the admin routes.
  paths: [/v1]
  # An existing Secret with the certificate of `host`.
  tlsSecretName: ""
  # The controller must meet the requirements in docs/operations/proxies.md, and connect with HTTPS if `tls.secretName` is set.
  annotations: {}

# The numbers of nodes that `holdfast cluster remove` has removed. An upgrade that would stop any other node is rejected.
removedNodes: []
# What an upgrade may remove: any of access, tls, s3 and envFrom. Clear it after the upgrade.
allowRemoval: []
# Pods run no server, so that `kubectl exec` can run `holdfast restore` or `holdfast recover` on their volumes.
maintenance: false

# Further settings of all nodes, such as `HOLDFAST_HTTP_MAX_BODY: 8MiB`.
env: {}
# Secrets and ConfigMaps with further variables, such as `HOLDFAST_ACCESS_JWT_SECRET`. The issuer and the audience of
# JWTs belong in `env`, where the chart can check them.
envFrom: []
# For further files, such as `tls.client_ca`. Give the volume of a Secret `defaultMode: 0440`.
volumes: []
volumeMounts: []
# HTTPS if `env` sets `tls.certificate`. `tls.secretName` implies it.
probeScheme: HTTP
# The ServiceAccount of the pods. Default: NAME if the chart creates it, or else that of the namespace.
serviceAccountName: ""
serviceAccount:
  create: false
  # For workload identity, such as `eks.amazonaws.com/role-arn: ARN`.
  annotations: {}
podAnnotations: {}
