# The image in your registry, with its tag or digest. Required.
image: ""
imagePullSecrets: []

# keys.sh writes these two. The number of pods does not change the network: administrators add and
# remove members with `ledgerd log reconfigure`.
members: 3
fingerprint: ""

# The Secret with the files of keys.sh. Default: RELEASE-keys.
secret: ""

# true: the node runs as root with six capabilities, and PostgreSQL as another user, which cannot read
# the node's keys. The pods then meet the standard "baseline", not "restricted". Never set it back to
# false, because root then owns the files.
separatePostgres: false

# true: the pods run no node, so that `kubectl exec` can restore or repair the homes.
paused: false

# How long a pod delays its stop while `ledgerd may-stop` says that the others cannot do without it.
stopWaitSeconds: 300

# Settings of config.toml, for all pods: docs/reference/settings.md. Write values as strings.
settings:
  node.memory: 1GiB

storage:
  size: 20Gi
  className: "" # "": the cluster's default

# More volumes of each pod, and their mounts in the node's container, such as a directory for backup.url.
volumes: []
volumeMounts: []

# Leave room for PostgreSQL, which node.memory does not count.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# No two members share a value of this label of the machines. "": they may.
spreadBy: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
