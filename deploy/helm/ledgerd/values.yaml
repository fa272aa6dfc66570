# The image in your registry, with its tag or digest. Required.
image: ""
imagePullSecrets: []

# keys.sh writes these two. The number of pods does not change the network: administrators add and
# remove members with `ledgerd log reconfigure`.
members: 3
fingerprint: ""

# The Secret with the files of keys.sh. Default: RELEASE-keys.
secret: ""

# Settings of config.toml, for all pods: docs/reference/settings.md. Write values as strings.
settings:
  node.memory: 1GiB

storage:
  size: 20Gi
  className: "" # "": the cluster's default

# Leave room for PostgreSQL, which node.memory does not count.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# No two members share a value of this label of the machines. "": they may.
spreadBy: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
