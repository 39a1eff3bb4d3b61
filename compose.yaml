# One node on 127.0.0.1:2379, with backups: docker compose up -d --wait
# See docs/containers.md#docker-compose. deploy/compose/cluster.yaml has three nodes.
name: kvshim

services:
  kvshim:
    image: localhost/kvshim:0.9.0
    build: .
    pull_policy: never
    restart: unless-stopped
    command: [--log-format=console] # replaces the image's flags; commands see only the variables
    environment:
      ETCD_NAME: kvshim
      ETCD_DATA_DIR: /var/lib/kvshim/data
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://kvshim:2379
      ETCD_LISTEN_METRICS_URLS: http://127.0.0.1:2381 # for the health check
      ETCD_LISTEN_PEER_URLS: http://127.0.0.1:2380
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://127.0.0.1:2380
      ETCD_INITIAL_CLUSTER: kvshim=http://127.0.0.1:2380
      ETCD_INITIAL_CLUSTER_STATE: auto # never starts empty beside its backups
      KVSHIM_BACKUP_TO: /backups
    ports: ["127.0.0.1:2379:2379"] # there is no TLS, so keep it on loopback
    volumes: [data:/var/lib/kvshim, backups:/backups]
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

volumes:
  data:
  backups:
