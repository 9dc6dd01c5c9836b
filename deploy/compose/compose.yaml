# Three nodes on one machine, each in a container. To build the image and start them:
#
#     export ROSTER_ADMIN_PASSWORD=...
#     docker compose -f deploy/compose/compose.yaml up --build --wait
#
# Clients on this machine use 127.0.0.1:8848,127.0.0.1:8858,127.0.0.1:8868. They add 1000 to get the gRPC port, so the two
# published ports of each node are 1000 apart. The cluster port, 9849, is not published, because only nodes use it.
#
# If this machine fails, all nodes fail. For three machines, use the systemd unit, or this file with one service and
# `network_mode: host` on each machine, and the same ROSTER_PEER_SECRET.
name: roster

x-node: &node
  image: ${ROSTER_IMAGE:-roster:1.0.0-rc.4}
  build:
    context: ../..
    dockerfile: deploy/Dockerfile
  # A node that was removed from the cluster stops, and refuses to start again. Then run `docker compose stop` for it.
  restart: unless-stopped
  # The node needs 10 s at most; see docs/guides/containers.md.
  stop_grace_period: 30s
  # `ln` fails if the file exists, so all nodes use the secret of the first.
  entrypoint:
  - /bin/sh
  - -ec
  - |
    file=/var/lib/roster-secret/peer-secret
    if [ -z "$$ROSTER_PEER_SECRET" ]; then
      if [ ! -s $$file ]; then
        draft=$$(mktemp $$file.XXXXXX)
        head -c 24 /dev/urandom | base64 > "$$draft"
        sync "$$draft"
        ln "$$draft" $$file 2> /dev/null || true
        rm "$$draft"
      fi
      ROSTER_PEER_SECRET=$$(cat $$file)
    fi
    exec roster "$$@"
  - roster
  environment:
    # From the shell or from .env beside this file. If it is empty, the nodes generate one, and share it in the volume `secret`.
    ROSTER_PEER_SECRET: ${ROSTER_PEER_SECRET:-}
    # The password of the admin `nacos`. Commands in the containers log in with it.
    ROSTER_ADMIN_PASSWORD: ${ROSTER_ADMIN_PASSWORD:?choose a password for the admin nacos}
    ROSTER_PEERS: roster-1:8848,roster-2:8848,roster-3:8848
  networks: [roster]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 262144
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

services:
  roster-1:
    <<: *node
    command: [server, --advertise, "roster-1:8848"]
    ports: ["127.0.0.1:8848:8848", "127.0.0.1:9848:9848"]
    volumes: ["data-1:/var/lib/roster", "secret:/var/lib/roster-secret"]
  roster-2:
    <<: *node
    command: [server, --advertise, "roster-2:8848"]
    ports: ["127.0.0.1:8858:8848", "127.0.0.1:9858:9848"]
    volumes: ["data-2:/var/lib/roster", "secret:/var/lib/roster-secret"]
  roster-3:
    <<: *node
    command: [server, --advertise, "roster-3:8848"]
    ports: ["127.0.0.1:8868:8848", "127.0.0.1:9868:9848"]
    volumes: ["data-3:/var/lib/roster", "secret:/var/lib/roster-secret"]

networks:
  roster:

volumes:
  data-1:
  data-2:
  data-3:
  secret:
