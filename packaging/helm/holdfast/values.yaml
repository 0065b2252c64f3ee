image:
  # Build the image as packaging/Containerfile says, and push it to your registry.
  repository: registry.example.org/holdfast
  # Default: the chart's appVersion.
  tag: ""
  pullSecrets: []

cluster:
  name: streams
  # Fixed at bootstrap. A cluster can use at most `groups` times `voters` storage nodes: see docs/scaling.md.
  groups: 4
  # Applies at bootstrap. Afterwards, run `holdfast cluster set voters=N`.
  voters: 3
  # An existing Secret with the key `cluster-secret`, with which nodes authenticate each other.
  secretName: holdfast

# Values of the node label `zoneLabel`. Each zone gets a StatefulSet, and the position of a zone determines the numbers of its nodes:
# 101 and up in the first, 201 and up in the second. So only append to this list, and do not add zones to a release that has none.
zones: []
zoneLabel: topology.kubernetes.io/zone

storage:
  # The number of nodes without zones.
  replicas: 3
  # The number of nodes in each zone. Run `holdfast cluster remove` before you lower either number.
  replicasPerZone: 1
  volume:
    size: 50Gi
    # With zones, the class needs `volumeBindingMode: WaitForFirstConsumer`.
    storageClassName: ""
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      memory: 2Gi
  nodeSelector: {}
  tolerations: []
  # Never schedules two storage nodes on one machine. Disable it only for a trial.
  onePerMachine: true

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
      memory: 2Gi
  nodeSelector: {}
  tolerations: []

# Further settings of all nodes, such as `HOLDFAST_HTTP_MAX_BODY: 8MiB`.
env: {}
# Secrets and ConfigMaps with further variables, such as S3 credentials.
envFrom: []
# For certificates and access rules.
volumes: []
volumeMounts: []
# HTTPS with `tls.certificate`.
probeScheme: HTTP
serviceAccountName: ""
podAnnotations: {}
