# Three nodes on one machine, for a trial: the loss of a machine takes all three. First build the image as docs/operations/deploy.md says.
# An open cluster, which serves every program and web page on this machine:
#   export HOLDFAST_ACCESS_REQUIRED=false
# Or one with the access rules that docs/operations/deploy.md#container puts into the volume holdfast-config. Keep the secret:
#   export HOLDFAST_ACCESS_REQUIRED=true HOLDFAST_ACCESS_RULES=/etc/holdfast/access.toml HOLDFAST_CLUSTER_SECRET=$(openssl rand -hex 32)
# Then:
#   docker compose --file packaging/compose.yaml up --detach
#   curl localhost:4437/readyz/cluster
name: holdfast

x-node: &node
  image: holdfast
  pull_policy: never
  restart: unless-stopped
  # More than server.drain (10 s) and the 10 s that closing files may take.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-cluster: &cluster
  HOLDFAST_CLUSTER_NAME: streams
  HOLDFAST_CLUSTER_BOOTSTRAP_NODE_ID: 1
  # Compose can require one variable, but not one of two.
  HOLDFAST_ACCESS_REQUIRED: ${HOLDFAST_ACCESS_REQUIRED:?set it to false for an open cluster, or to true with HOLDFAST_ACCESS_RULES and HOLDFAST_CLUSTER_SECRET, as the top of compose.yaml shows}
  # From the environment, if they are set there.
  HOLDFAST_ACCESS_RULES:
  HOLDFAST_CLUSTER_SECRET:

services:
  node1:
    <<: *node
    ports: ["127.0.0.1:4437:4437"]
    volumes: ["node1:/var/lib/holdfast", "config:/etc/holdfast:ro"]
    environment:
      <<: *cluster
      HOLDFAST_SERVER_NODE_ID: 1
      HOLDFAST_SERVER_ADVERTISE: node1:4437
      HOLDFAST_CLUSTER_ROUTES: node2:4437,node3:4437
  node2:
    <<: *node
    ports: ["127.0.0.1:4438:4437"]
    volumes: ["node2:/var/lib/holdfast", "config:/etc/holdfast:ro"]
    environment:
      <<: *cluster
      HOLDFAST_SERVER_NODE_ID: 2
      HOLDFAST_SERVER_ADVERTISE: node2:4437
      HOLDFAST_CLUSTER_ROUTES: node1:4437,node3:4437
  node3:
    <<: *node
    ports: ["127.0.0.1:4439:4437"]
    volumes: ["node3:/var/lib/holdfast", "config:/etc/holdfast:ro"]
    environment:
      <<: *cluster
      HOLDFAST_SERVER_NODE_ID: 3
      HOLDFAST_SERVER_ADVERTISE: node3:4437
      HOLDFAST_CLUSTER_ROUTES: node1:4437,node2:4437

volumes:
  config:
    name: holdfast-config
  node1:
  node2:
  node3:
