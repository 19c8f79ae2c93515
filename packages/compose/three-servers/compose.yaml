# A secured cluster of three servers on one host, to try elections and outages.
#
#   (umask 077; echo "USHER_JOIN=$(docker run --rm usher secure keygen)" >.env)
#   docker compose up --detach
#   docker compose exec server1 usher status
#   docker compose stop server1
name: usher-three-servers

x-server: &server
  image: ${USHER_IMAGE:-usher}
  restart: unless-stopped
  command: [agent, -server, -bootstrap-expect=3, -data-dir=/usher/data, -client=0.0.0.0, -ui]
  environment:
    # The cluster's secrets. They secure a server at its first start.
    USHER_JOIN: ${USHER_JOIN:?create the file .env, as shown at the top of compose.yaml}
    USHER_HTTP_TOKEN_FILE: /usher/data/secure/token
    USHER_LOCAL_CONFIG: '{"retry_join": ["172.29.87.11", "172.29.87.12", "172.29.87.13"]}'

# The API is plain HTTP, so only this host gets it.
services:
  server1:
    <<: *server
    hostname: server1
    volumes: [data1:/usher/data]
    networks:
      default: { ipv4_address: 172.29.87.11 }
    ports: ["127.0.0.1:8500:8500", "127.0.0.1:8600:8600/udp", "127.0.0.1:8600:8600/tcp"]

  server2:
    <<: *server
    hostname: server2
    volumes: [data2:/usher/data]
    networks:
      default: { ipv4_address: 172.29.87.12 }
    ports: ["127.0.0.1:8510:8500", "127.0.0.1:8610:8600/udp", "127.0.0.1:8610:8600/tcp"]

  server3:
    <<: *server
    hostname: server3
    volumes: [data3:/usher/data]
    networks:
      default: { ipv4_address: 172.29.87.13 }
    ports: ["127.0.0.1:8520:8500", "127.0.0.1:8620:8600/udp", "127.0.0.1:8620:8600/tcp"]

networks:
  default:
    ipam:
      config: [{ subnet: 172.29.87.0/24, gateway: 172.29.87.1 }]

volumes:
  data1:
  data2:
  data3:
