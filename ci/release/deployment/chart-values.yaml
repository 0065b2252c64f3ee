# Values that use nearly every option of the chart.
image:
  tag: "1.0"
  pullSecrets: [{ name: registry }]
cluster:
  groups: 16
zones: [eu-west-1a, eu-west-1b, eu-west-1c]
storage:
  replicasPerZone: 2
  volume: { storageClassName: fast }
  nodeSelector: { disk: ssd }
  resources: { limits: { memory: 25.5Gi } }
  tolerations: [{ key: dedicated, operator: Exists }]
edge:
  replicas: 2
  resources: { limits: { memory: 30G } }
  service: { type: LoadBalancer, annotations: { service.beta.kubernetes.io/aws-load-balancer-type: nlb } }
tls: { secretName: certificate }
access: { secretName: rules }
s3: { bucket: streams, prefix: production, region: eu-west-1, endpoint: "https://s3.example.org", addressing: path, secretName: s3 }
service: { type: NodePort }
ingress:
  host: streams.example.org
  className: nginx
  paths: [/v1, /chat]
  tlsSecretName: public-certificate
  annotations: { nginx.ingress.kubernetes.io/backend-protocol: HTTPS }
removedNodes: [103]
env:
  HOLDFAST_HTTP_MAX_BODY: 8MiB
  HOLDFAST_HTTP_MAX_WAITERS: 1000000
  HOLDFAST_LOG_FORMAT: text
envFrom: [{ secretRef: { name: jwt } }]
volumes: [{ name: tls, secret: { secretName: tls, defaultMode: 288 } }, { name: scratch, emptyDir: {} }]
volumeMounts: [{ name: tls, mountPath: /etc/holdfast/tls }, { name: scratch, mountPath: /tmp }]
serviceAccountName: streams
podAnnotations: { prometheus.io/scrape: "true" }
serviceAccount: { create: true, annotations: { eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/streams" } }
