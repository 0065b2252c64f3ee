{{- include "holdfast.checkLayout" . }}
{{- include "holdfast.checkRemovals" . }}
{{- include "holdfast.checkAccess" . }}
{{- include "holdfast.checkPeerSecret" . }}
{{- include "holdfast.checkRollout" . }}
{{- $strategy := include "holdfast.updateStrategy" . }}
{{- $name := include "holdfast.name" . }}
{{- $seeds := include "holdfast.seeds" . | fromJsonArray }}
{{- $settings := include "holdfast.settings" . | fromYaml }}
{{- $secrets := include "holdfast.secrets" . | fromJson }}
{{- $probeScheme := ternary "HTTPS" .Values.probeScheme (hasKey $secrets "tls") }}
{{- $needsTmp := true }}
{{- range .Values.volumeMounts }}
{{- $needsTmp = and $needsTmp (ne (clean .mountPath) "/tmp") }}
{{- end }}
{{- $routes := list }}
{{- range $seeds }}
{{- $routes = append $routes (printf "%s.%s-nodes:4437" .pod $name) }}
{{- end }}
{{- range $set := include "holdfast.sets" . | fromJsonArray }}
{{- $pod := get $.Values $set.role }}
---
{{- with include "holdfast.groupsWarning" $ }}
# {{ . }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  labels:
    {{- include "holdfast.labels" $ | nindent 4 }}
  {{- if eq $set.role "storage" }}
  annotations:
    {{- include "holdfast.keep" $ | nindent 4 }}
  {{- end }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int $set.replicas }}
  ordinals:
    start: {{ int $set.first }}
  # No pod is ready before the bootstrap, which needs three nodes at once.
  podManagementPolicy: Parallel
  {{- if and (eq $set.role "storage") (eq $strategy "OnDelete") }}
  updateStrategy:
    type: OnDelete
    {{- if not $set.zone }}
    # Removes the default from a StatefulSet that has used rolling updates.
    rollingUpdate: null
    {{- end }}
  {{- else }}
  {{- if and (eq $set.role "storage") $.Values.storage.updateStrategy }}
  updateStrategy:
    type: RollingUpdate
    # Without it, a deleted pod may return with the previous template.
    rollingUpdate:
      partition: 0
  {{- end }}
  # During an update, a node has this long to catch up before the next one stops.
  minReadySeconds: 20
  {{- end }}
  selector:
    matchLabels: &labels
      {{- include "holdfast.labels" $ | nindent 6 }}
      app.kubernetes.io/component: {{ $set.role }}
      {{- with $set.zone }}
      holdfast/zone: {{ quote . }}
      {{- end }}
  template:
    metadata:
      labels: *labels
      {{- with $.Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # preStop, then server.drain (10 s), then up to 10 s for closing files.
      terminationGracePeriodSeconds: {{ if $.Values.maintenance }}1{{ else }}60{{ end }}
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with include "holdfast.serviceAccount" $ }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with $.Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with merge (ternary (dict $.Values.zoneLabel $set.zone) (dict) (hasKey $set "zone")) $pod.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $pod.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if $pod.onePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "holdfast.labels" $ | nindent 18 }}
                  app.kubernetes.io/component: storage
      {{- end }}
      {{- if not $set.zone }}
      topologySpreadConstraints:
        - topologyKey: {{ quote $.Values.zoneLabel }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: *labels
      {{- end }}
      {{- if or $needsTmp $secrets $.Values.volumes }}
      volumes:
        {{- if $needsTmp }}
        # For archives, and the scratch directory of `holdfast backup`.
        - name: holdfast-tmp
          emptyDir: {}
        {{- end }}
        {{- range $directory, $secret := $secrets }}
        - name: holdfast-{{ $directory }}
          secret:
            secretName: {{ quote $secret }}
            # 0440: readable through fsGroup.
            defaultMode: 288
        {{- end }}
        {{- with $.Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: holdfast
          image: {{ printf "%s:%s" $.Values.image.repository (default $.Chart.AppVersion $.Values.image.tag) | quote }}
          {{- if $.Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          args: [serve]
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          ports:
            - name: http
              containerPort: 4437
          {{- with $.Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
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
              value: $(POD_NAME).{{ $name }}-nodes.$(POD_NAMESPACE).svc:4437
            - name: HOLDFAST_SERVER_ROLE
              value: {{ $set.role }}
            {{- with $set.zone }}
            - name: HOLDFAST_SERVER_ZONE
              value: {{ quote . }}
            {{- end }}
            - name: HOLDFAST_CLUSTER_NAME
              value: {{ quote $.Values.cluster.name }}
            - name: HOLDFAST_CLUSTER_GROUPS
              value: {{ int $.Values.cluster.groups | quote }}
            - name: HOLDFAST_CLUSTER_VOTERS
              value: {{ int $.Values.cluster.voters | quote }}
            - name: HOLDFAST_CLUSTER_BOOTSTRAP_NODE_ID
              value: {{ int (first $seeds).number | quote }}
            - name: HOLDFAST_CLUSTER_ROUTES
              value: {{ join "," $routes }}
            - name: HOLDFAST_CLUSTER_HEADLESS_SERVICE_HOST
              value: {{ $name }}-nodes.$(POD_NAMESPACE).svc
            - name: HOLDFAST_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ quote $.Values.cluster.secretName }}
                  key: cluster-secret
            - name: HOLDFAST_CLUSTER_PREVIOUS_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ quote $.Values.cluster.secretName }}
                  key: previous-cluster-secret
                  optional: true
            {{- with $secret := ($.Values.s3).secretName }}
            {{- range list "access-key-id" "secret-access-key" }}
            - name: HOLDFAST_S3_{{ upper . | replace "-" "_" }}
              valueFrom:
                secretKeyRef:
                  name: {{ quote $secret }}
                  key: {{ . }}
            {{- end }}
            {{- end }}
            {{- range $variable, $value := include "holdfast.variables" (dict "role" $set.role "resources" $pod.resources "settings" $settings "env" $.Values.env "envFrom" $.Values.envFrom) | fromJson }}
            - name: {{ quote $variable }}
              {{- /* Numbers are floats, which would be printed with an exponent. */}}
              value: {{ ternary (int64 $value) $value (kindIs "float64" $value) | quote }}
            {{- end }}
          {{- if not $.Values.maintenance }}
          # Only readiness depends on other nodes.
          startupProbe:
            httpGet: &alive
              path: /healthz
              port: http
              scheme: {{ $probeScheme }}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: *alive
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          readinessProbe:
            httpGet:
              path: /readyz/serving
              port: http
              scheme: {{ $probeScheme }}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            # The listener closes on SIGTERM, so the services must drop this pod first.
            preStop:
              exec:
                command: [sleep, "5"]
          resources: {{- toYaml $pod.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/holdfast
            {{- if $needsTmp }}
            - name: holdfast-tmp
              mountPath: /tmp
            {{- end }}
            {{- range $directory, $_ := $secrets }}
            - name: holdfast-{{ $directory }}
              mountPath: {{ include "holdfast.secretsPath" $ }}/{{ $directory }}
              readOnly: true
            {{- end }}
            {{- with $.Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $pod.volume.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote $pod.volume.size }}
{{- end }}
