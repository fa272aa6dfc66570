{{- $fingerprint := required "set fingerprint, or pass the values.yaml of keys.sh" .Values.fingerprint -}}
{{- $keys := list "node.key" "consensus.key" "tls.crt" "tls.key" "member.card" -}}
{{- $user := .Values.separatePostgres | ternary 0 10001 -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "ledgerd.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.members }}
  # No member is ready alone, so all start at once. An update still replaces one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ledgerd.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ledgerd.labels" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The wait, the last question of may-stop, and node.stop_timeout.
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds 75 }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.spreadBy }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ . }}
              labelSelector:
                matchLabels: {{- include "ledgerd.labels" $ | nindent 18 }}
      {{- end }}
      securityContext:
        runAsNonRoot: {{ not .Values.separatePostgres }}
        runAsUser: {{ $user }}
        runAsGroup: {{ $user }}
        fsGroup: 10001
        # Otherwise each mount would open the keys to the group, and the node would refuse them.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: init
          {{- include "ledgerd.container" . | nindent 10 }}
          command:
            - sh
            - -euc
            - |
              umask 077
              {{- if .Values.separatePostgres }}
              # Otherwise PostgreSQL's user could replace the node's directories.
              chmod o-w . /tmp
              {{- end }}
              if [ -e node/genesis.json ]; then
                # Some storage drivers ignore fsGroupChangePolicy.
                [ "$(stat -c %a node/node.key)" = 600 ] || chmod -R go= node
                exit
              fi
              mkdir -p node
              for file in {{ join " " $keys }}; do
                rm -f node/$file
                cat /keys/$file >node/$file
              done
              exec ledgerd init --home node --genesis /keys/genesis.json --fingerprint {{ $fingerprint | squote }} --bind 0.0.0.0
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ledgerd}
            - {name: tmp, mountPath: /tmp}
            # The Secret has the keys of all members. A pod mounts only its own files.
            - {name: keys, readOnly: true, mountPath: /keys/genesis.json, subPath: genesis.json}
            {{- range $keys }}
            - {name: keys, readOnly: true, mountPath: /keys/{{ . }}, subPathExpr: "$(POD).{{ . }}"}
            {{- end }}
      containers:
        - name: ledgerd
          {{- include "ledgerd.container" . | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- range $key, $value := .Values.settings }}
            - name: LEDGERD_{{ $key | upper | replace "." "_" | replace "-" "_" }}
              value: {{ $value | quote }}
            {{- end }}
          ports:
            - {name: rpc, containerPort: 8545}
            - {name: metrics, containerPort: 9545}
          {{- if .Values.paused }}
          command: [tini, --, sleep, infinity]
          {{- else }}
          args: [start, --home, node, --fingerprint, {{ $fingerprint | quote }}]
          # A ready member may not vote yet. Kubernetes stops the pod after this hook, whatever its answer.
          lifecycle:
            preStop:
              exec:
                command: [ledgerd, may-stop, --home, node, --wait, "{{ int .Values.stopWaitSeconds }}s"]
          # A start may have to rebuild an application from the log.
          startupProbe:
            httpGet: {scheme: HTTPS, port: metrics, path: /healthz}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {scheme: HTTPS, port: metrics, path: /healthz}
            timeoutSeconds: 10
            failureThreshold: 12
          readinessProbe:
            httpGet: {scheme: HTTPS, port: metrics, path: /readyz}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ledgerd}
            - {name: tmp, mountPath: /tmp}
            - {name: shm, mountPath: /dev/shm}
            {{- range .Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: keys
          secret:
            secretName: {{ .Values.secret | default (printf "%s-keys" .Release.Name) }}
            defaultMode: 0440
        - name: tmp
          emptyDir: {}
        - name: shm
          emptyDir: {medium: Memory}
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
