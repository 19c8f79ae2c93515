# Containers of one host that find each other by DNS: an agent as their resolver, the registrar, and two sample services.
#
#   docker compose up --detach
#   docker compose logs --follow visitor
#   docker compose exec usher usher status
name: usher-one-host

x-usher: &usher
  image: ${USHER_IMAGE:-usher}
  restart: unless-stopped

x-after-usher: &after-usher
  depends_on:
    usher: { condition: service_healthy }

# Every container that is to find services needs this.
x-resolver: &resolver
  dns: [172.29.86.253]
  dns_search: [service.consul]

services:
  usher:
    <<: *usher
    command:
      - agent
      - -secure
      - -server
      - -bootstrap-expect=1
      - -node=usher
      - -data-dir=/usher/data
      - -client=0.0.0.0
      - -dns-port=53
      # The server for all other names. The default is the resolver that Docker gives this container.
      - -recursor=${USHER_RECURSOR:-127.0.0.11}
      - -ui
    environment:
      USHER_HTTP_TOKEN_FILE: /usher/data/secure/token
    volumes: [data:/usher/data]
    networks:
      default: { ipv4_address: 172.29.86.253 }
    # The API is plain HTTP, so only this host gets it.
    ports:
      - 127.0.0.1:8500:8500
      - 127.0.0.1:8600:53/udp
      - 127.0.0.1:8600:53/tcp

  registrar:
    <<: [*usher, *after-usher]
    # Registers containers that have the label SERVICE_NAME, with their own addresses.
    command: [registrar, docker, -internal, -explicit]
    # The IDs of services begin with it.
    hostname: registrar
    environment:
      USHER_HTTP_ADDR: 172.29.86.253:8500
      # The management token. The engine's socket gives this container more than that.
      USHER_HTTP_TOKEN_FILE: /usher/data/secure/token
    volumes:
      - data:/usher/data:ro
      - ${ENGINE_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock
    # SELinux would keep the socket from a confined container.
    security_opt: [label=disable]

  # A web server. `docker compose up --detach --scale web=3` starts more.
  web:
    <<: [*resolver, *after-usher]
    image: ${SAMPLE_IMAGE:-docker.io/library/busybox:1.37}
    command: [sh, -c, 'mkdir -p /www && echo "Hello from $$(hostname)" >/www/index.html && exec httpd -f -h /www']
    stop_signal: SIGKILL
    expose: ["80"]
    labels:
      SERVICE_NAME: web
      SERVICE_CHECK_HTTP: /
      SERVICE_CHECK_INTERVAL: 2s

  # A second service, which fetches the page of the first one by its name, and serves the last one that it got.
  visitor:
    <<: [*resolver, *after-usher]
    image: ${SAMPLE_IMAGE:-docker.io/library/busybox:1.37}
    command:
      - sh
      - -c
      - |
        mkdir -p /www && httpd -h /www
        while sleep 1; do wget -q -O - http://web.service.consul/ | tee /www/index.html; done
    stop_signal: SIGKILL
    expose: ["80"]
    labels:
      SERVICE_NAME: visitor
      SERVICE_CHECK_TCP: "true"
      SERVICE_CHECK_INTERVAL: 2s

networks:
  default:
    ipam:
      # The engine hands out addresses from the lower end.
      config: [{ subnet: 172.29.86.0/24, gateway: 172.29.86.1 }]

volumes:
  data:
