# docs/operate/kubernetes.md explains how to install, scale and upgrade.

image:
  # No image is published: build the Dockerfile, and push it to a registry of yours.
  repository: ringfort
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Keys of the config file's [cluster] section; see docs/reference/configuration.md. Any other key of that section can be added.
# A new installation has the defaults of that page. An upgrade keeps the partitions, leaders and implied_tags that the release
# has, unless they are given here. Each upgrade and rollback sets the keys that are given, even if a lower maxmemory evicts.
cluster:
  replicas: 3
  durability: fsync
  # maxmemory: 2gb
  # maxmemory_policy: allkeys-lru

# The config file's [settings], by the names of CONFIG SET. For example: {maxclients: 20000, notify-keyspace-events: Ex}
# Each upgrade and rollback sets those listed, without asking. Others are left alone.
settings: {}

nodes:
  # Number of nodes. It is not used if there are zones.
  count: 3
  # Number of nodes in each zone, by the value of zoneLabel. For example: {eu-west-1a: 1, eu-west-1b: 1, eu-west-1c: 1}
  zones: {}
  zoneLabel: topology.kubernetes.io/zone
  # Whether two nodes must be on different machines. With false that is only preferred.
  separateMachines: true
  # Worker threads. Request as many CPUs.
  workers: 2
  # A node holds data up to half of its memory limit; see "Sizing" in docs/operate/install.md.
  resources:
    requests: {cpu: 2, memory: 4Gi}
    limits: {memory: 4Gi}
  storage:
    # An upgrade cannot change these two.
    size: 12Gi
    className: ""
  annotations: {}
  nodeSelector: {}
  tolerations: []

proxies:
  # With 0, applications use the nodes' own proxies, through Sentinel.
  count: 2
  workers: 1
  # With false, all proxies, also those of the nodes, refuse CLUSTER as a standalone Redis does. Pods read it when they start.
  cluster: true
  resources:
    requests: {cpu: 1, memory: 1Gi}
    # Without a limit, a proxy would size its buffers by the memory of the whole machine.
    limits: {memory: 1Gi}
  annotations: {}
  nodeSelector: {}
  tolerations: []

# Name of a Secret of yours with the keys `password` and `peer-secret`. Without one, the chart generates both.
existingSecret: ""

tls:
  # Name of a Secret with the keys `tls.crt` and `tls.key`. It adds TLS ports beside the plain ones.
  secretName: ""

backup:
  # Name of a PersistentVolumeClaim of yours. With one, a CronJob writes a file for each day of the week there.
  claimName: ""
  schedule: "0 3 * * *"
  # A Job that has not ended by then fails, because it would block all later ones.
  activeDeadlineSeconds: 21600
  # A backup needs up to twice the memory of the largest partition.
  resources: {}

# Whether a hook runs `ringfort apply` before each upgrade and rollback.
applyHook: true
applyResources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {cpu: 500m, memory: 256Mi}

# The volume at /var/tmp of every pod. `import`, and `restore` from a pipe, keep a copy of the whole file there.
# Default: {emptyDir: {}}
temporaryVolume: {}

# Whether the processes listen on IPv6 as well as on IPv4. Set it if pods have IPv6 addresses.
ipv6: false

logFormat: text
logLevel: info
clusterDomain: cluster.local
