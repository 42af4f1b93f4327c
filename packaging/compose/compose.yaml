# Three nodes and a proxy on 127.0.0.1:6379. See docs/operate/install.md.
# `docker compose exec proxy cat /run/ringfort/password` shows the password.
name: ringfort

x-process: &process
  image: ringfort
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    secret: { condition: service_completed_successfully }
  configs:
    - { source: cluster, target: /etc/ringfort/cluster.toml }

services:
  # Makes the peer secret and the password at the first start.
  secret:
    image: ringfort
    pull_policy: never
    network_mode: none
    entrypoint:
      - sh
      - -ec
      - |
        umask 077
        random() { od -An -v -N32 -tx1 /dev/urandom | tr -dc 0-9a-f; echo; }
        test -s peer.secret || random > peer.secret
        test -s password || random > password
    volumes: ["secret:/var/lib/ringfort"]

  proxy:
    <<: *process
    command: proxy --config /etc/ringfort/cluster.toml
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:7380:7380"]
    volumes: ["secret:/run/ringfort:ro"]

  n1:
    <<: *process
    command: node --config /etc/ringfort/cluster.toml --id n1 --data-dir /var/lib/ringfort --workers 2
    volumes: ["n1:/var/lib/ringfort", "secret:/run/ringfort:ro"]

  n2:
    <<: *process
    command: node --config /etc/ringfort/cluster.toml --id n2 --data-dir /var/lib/ringfort --workers 2
    volumes: ["n2:/var/lib/ringfort", "secret:/run/ringfort:ro"]

  n3:
    <<: *process
    command: node --config /etc/ringfort/cluster.toml --id n3 --data-dir /var/lib/ringfort --workers 2
    volumes: ["n3:/var/lib/ringfort", "secret:/run/ringfort:ro"]

configs:
  cluster: { file: ./cluster.toml }

volumes: { secret: {}, n1: {}, n2: {}, n3: {} }
