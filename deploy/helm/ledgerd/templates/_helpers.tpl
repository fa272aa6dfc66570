{{- define "ledgerd.labels" -}}
app.kubernetes.io/name: ledgerd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ledgerd.container" -}}
image: {{ required "set image to the image in your registry" .Values.image | quote }}
resources: {{ toJson .Values.resources }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
    {{- if .Values.separatePostgres }}
    add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]
    {{- end }}
{{- end }}
