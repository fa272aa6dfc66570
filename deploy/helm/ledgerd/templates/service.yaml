# Each pod has the name POD.RELEASE.NAMESPACE.svc, as in its card and its certificate.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "ledgerd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A member is ready only after it has reached the others.
  publishNotReadyAddresses: true
  selector: {{- include "ledgerd.labels" . | nindent 4 }}
  ports:
    - {name: rpc, port: 8545}
    - {name: metrics, port: 9545}
