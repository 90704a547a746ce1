# Three nodes on one machine, for development: without TLS or authentication, and published only on loopback. Build
# the image first; see Containerfile.
name: drover

x-container: &container
  image: localhost/drover:0.9.0
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  environment:
    DROVER_ETCD_LISTEN: 0.0.0.0:2379
    DROVER_REDIS_LISTEN: 0.0.0.0:6379
    DROVER_AWS_LISTEN: 0.0.0.0:8000
    DROVER_S3_LISTEN: 0.0.0.0:9000
    # For the console: a connection to a published port does not come from the container's loopback.
    DROVER_ADMIN_ALLOW_REMOTE: "true"
    DROVER_ADMIN_ALLOW_REMOTE_KEYS: "true"
  restart: unless-stopped
  # Longer than server.drain_timeout_ms.
  stop_grace_period: 30s
  healthcheck:
    # The image has no HTTP client.
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/7401 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && grep -q '^HTTP/1.. 200' <&3
    interval: 5s
    timeout: 5s
    start_period: 1m

services:
  drover-1:
    <<: [*container, *node]
    command:
      - server
      - --data=/var/lib/drover
      - --listen=0.0.0.0:7400
      - --insecure
      - --advertise=drover-1:7400
      - --join=drover-1:7400,drover-2:7400,drover-3:7400
      - --etcd-advertise=127.0.0.1:2379
      - --redis-advertise=127.0.0.1:6379
      - --aws-advertise=127.0.0.1:8000
      - --s3-advertise=127.0.0.1:9000
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401", "127.0.0.1:2379:2379", "127.0.0.1:6379:6379", "127.0.0.1:8000:8000", "127.0.0.1:9000:9000"]
    volumes: ["data-1:/var/lib/drover"]

  drover-2:
    <<: [*container, *node]
    command:
      - server
      - --data=/var/lib/drover
      - --listen=0.0.0.0:7400
      - --insecure
      - --advertise=drover-2:7400
      - --join=drover-1:7400,drover-2:7400,drover-3:7400
      - --etcd-advertise=127.0.0.1:2380
      - --redis-advertise=127.0.0.1:6380
      - --aws-advertise=127.0.0.1:8001
      - --s3-advertise=127.0.0.1:9001
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:7403:7401", "127.0.0.1:2380:2379", "127.0.0.1:6380:6379", "127.0.0.1:8001:8000", "127.0.0.1:9001:9000"]
    volumes: ["data-2:/var/lib/drover"]

  drover-3:
    <<: [*container, *node]
    command:
      - server
      - --data=/var/lib/drover
      - --listen=0.0.0.0:7400
      - --insecure
      - --advertise=drover-3:7400
      - --join=drover-1:7400,drover-2:7400,drover-3:7400
      - --etcd-advertise=127.0.0.1:2381
      - --redis-advertise=127.0.0.1:6381
      - --aws-advertise=127.0.0.1:8002
      - --s3-advertise=127.0.0.1:9002
    ports: ["127.0.0.1:7404:7400", "127.0.0.1:7405:7401", "127.0.0.1:2381:2379", "127.0.0.1:6381:6379", "127.0.0.1:8002:8000", "127.0.0.1:9002:9000"]
    volumes: ["data-3:/var/lib/drover"]

  # Founds the cluster, or does nothing if it exists.
  init:
    <<: *container
    command: [init, "--endpoints=drover-1:7400,drover-2:7400,drover-3:7400", --timeout=2m]
    depends_on: [drover-1, drover-2, drover-3]
    restart: on-failure

volumes:
  data-1:
  data-2:
  data-3:
