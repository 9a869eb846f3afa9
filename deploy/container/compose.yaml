# Three nodes on one machine: docker compose --file deploy/container/compose.yaml up
#
# n1 serves the API at http://127.0.0.1:7700. Only this machine can reach it, so it needs no token. Before you expose
# the port to other machines, create a token: docker compose exec n1 relais token create --role admin

name: relais

x-node: &node
  image: relais
  build: {context: ../.., dockerfile: deploy/container/Dockerfile}
  init: true
  stop_grace_period: 12m
  # This is the only policy that restarts a container after a reboot in both Docker and Podman.
  restart: always

x-environment: &environment
  RELAIS_HTTP: 0.0.0.0:7700
  RELAIS_INSECURE_HTTP: "true"

x-joining: &joining
  <<: *node
  entrypoint: [sh, -c, 'RELAIS_JOIN_TOKEN=$$(cat /join/token) exec relais start']
  depends_on:
    token: {condition: service_completed_successfully}

services:
  n1:
    <<: *node
    environment: {<<: *environment, RELAIS_NAME: n1}
    ports: ["127.0.0.1:7700:7700"]
    volumes: ["n1:/var/lib/relais"]
    networks: {default: {ipv4_address: 172.30.78.11}}

  # Creates the join token that the other nodes need on their first start.
  token:
    <<: *node
    user: root
    restart: on-failure
    entrypoint:
      - sh
      - -c
      - test -s /join/token || until relais token create -o quiet --data-dir data > /join/token; do sleep 1; done
    network_mode: service:n1
    volumes: ["n1:/var/lib/relais", "join:/join"]
    depends_on: [n1]

  n2:
    <<: *joining
    environment: {<<: *environment, RELAIS_NAME: n2, RELAIS_JOIN: "n1:7800"}
    volumes: ["n2:/var/lib/relais", "join:/join:ro"]
    networks: {default: {ipv4_address: 172.30.78.12}}

  n3:
    <<: *joining
    environment: {<<: *environment, RELAIS_NAME: n3, RELAIS_JOIN: "n1:7800"}
    volumes: ["n3:/var/lib/relais", "join:/join:ro"]
    networks: {default: {ipv4_address: 172.30.78.13}}

# Nodes remember each other's addresses, so each node needs a fixed address.
networks:
  default:
    ipam: {config: [{subnet: 172.30.78.0/24}]}

volumes: {n1: , n2: , n3: , join: }
