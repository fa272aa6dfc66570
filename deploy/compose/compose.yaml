# Three members on one machine, with TLS and named clients. ../README.md has the commands.
name: ledgerd

x-container: &container
  image: ${LEDGERD_IMAGE:?set LEDGERD_IMAGE to the name that docker load has printed}
  read_only: true
  security_opt: ["no-new-privileges:true"]
  # The node is root, so that PostgreSQL can run as another user, which cannot read the keys.
  user: "0:0"
  cap_drop: [ALL]
  cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]

x-node: &node
  <<: *container
  depends_on:
    genesis: {condition: service_completed_successfully}
  tmpfs: ["/tmp:mode=1777"]
  shm_size: 256m
  # Docker cannot tell the exit codes that need the operator from the others, so it gives up.
  restart: on-failure:5
  stop_grace_period: 45s
  healthcheck:
    test: [CMD, ledgerd, log, status, --home, node]
    start_period: 1m

services:
  # Makes the keys and the genesis at the first start.
  genesis:
    <<: *container
    network_mode: none
    working_dir: /homes
    volumes: ["node0:/homes/node0", "node1:/homes/node1", "node2:/homes/node2"]
    entrypoint:
      - sh
      - -euc
      - |
        for name in node0 node1 node2; do [ -e $$name/founded ] && exit; done
        for name in node0 node1 node2; do
          [ -e $$name/node/member.card ] || ledgerd card --home $$name/node --name $$name --organisation main --host $$name >/dev/null
        done
        [ -e node0/genesis.json ] ||
          ledgerd genesis node?/node/member.card --out node0/genesis.json ${LEDGERD_GENESIS:---apps kv,zookeeper,postgres,topics}
        for name in node0 node1 node2; do
          [ -e $$name/node/genesis.json ] || ledgerd init --home $$name/node --genesis node0/genesis.json --bind 0.0.0.0
        done
        touch node0/founded node1/founded node2/founded

  node0:
    <<: *node
    volumes: ["node0:/var/lib/ledgerd"]
    ports: ["127.0.0.1:8545:8545"]
  node1:
    <<: *node
    volumes: ["node1:/var/lib/ledgerd"]
  node2:
    <<: *node
    volumes: ["node2:/var/lib/ledgerd"]

volumes:
  node0:
  node1:
  node2:
