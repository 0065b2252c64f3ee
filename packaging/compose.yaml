# Three nodes on one machine, for a trial: the loss of a machine takes all three. First build the image as docs/operations/deploy.md says.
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

services:
  node1:
    <<: *node
    ports: ["127.0.0.1:4437:4437"]
    volumes: ["node1:/var/lib/holdfast"]
    environment:
      <<: *cluster
      HOLDFAST_SERVER_NODE_ID: 1
      HOLDFAST_SERVER_ADVERTISE: node1:4437
      HOLDFAST_CLUSTER_ROUTES: node2:4437,node3:4437
  node2:
    <<: *node
    ports: ["127.0.0.1:4438:4437"]
    volumes: ["node2:/var/lib/holdfast"]
    environment:
      <<: *cluster
      HOLDFAST_SERVER_NODE_ID: 2
      HOLDFAST_SERVER_ADVERTISE: node2:4437
      HOLDFAST_CLUSTER_ROUTES: node1:4437,node3:4437
  node3:
    <<: *node
    ports: ["127.0.0.1:4439:4437"]
    volumes: ["node3:/var/lib/holdfast"]
    environment:
      <<: *cluster
      HOLDFAST_SERVER_NODE_ID: 3
      HOLDFAST_SERVER_ADVERTISE: node3:4437
      HOLDFAST_CLUSTER_ROUTES: node1:4437,node2:4437

volumes:
  node1:
  node2:
  node3:
