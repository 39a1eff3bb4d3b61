# Three nodes on 127.0.0.1:2379, :22379 and :32379. A node whose volume is lost joins again.
# See docs/containers.md#docker-compose. There is no TLS, so keep the ports on loopback.
name: kvshim-cluster

x-node: &node
  image: localhost/kvshim:0.9.0
  pull_policy: never
  restart: unless-stopped
  command: [--log-format=console] # replaces the image's flags; commands see only the variables
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  stop_grace_period: 30s
  healthcheck:
    test: # `kvshim status` would write to the log, and so to the backups
      - CMD
      - python3
      - -c
      - |
        import http.client
        node = http.client.HTTPConnection("127.0.0.1", 2381)
        node.request("GET", "/health")
        answer = node.getresponse()
        print(answer.read().decode())
        raise SystemExit(answer.status != 200)
    interval: 30s
    start_period: 2m

x-settings: &settings
  ETCD_DATA_DIR: /var/lib/kvshim/data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_METRICS_URLS: http://127.0.0.1:2381 # for the health check
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: node-1=http://node-1:2380,node-2=http://node-2:2380,node-3=http://node-3:2380
  ETCD_INITIAL_CLUSTER_STATE: auto
  KVSHIM_BACKUP_TO: /backups

services:
  node-1:
    <<: *node
    build: ../.. # for all three
    environment:
      <<: *settings
      ETCD_NAME: node-1
      ETCD_ADVERTISE_CLIENT_URLS: http://node-1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node-1:2380
    ports: ["127.0.0.1:2379:2379"]
    volumes: [node-1:/var/lib/kvshim, backups:/backups]

  node-2:
    <<: *node
    environment:
      <<: *settings
      ETCD_NAME: node-2
      ETCD_ADVERTISE_CLIENT_URLS: http://node-2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node-2:2380
    ports: ["127.0.0.1:22379:2379"]
    volumes: [node-2:/var/lib/kvshim, backups:/backups]

  node-3:
    <<: *node
    environment:
      <<: *settings
      ETCD_NAME: node-3
      ETCD_ADVERTISE_CLIENT_URLS: http://node-3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://node-3:2380
    ports: ["127.0.0.1:32379:2379"]
    volumes: [node-3:/var/lib/kvshim, backups:/backups]

volumes:
  node-1:
  node-2:
  node-3:
  backups:
