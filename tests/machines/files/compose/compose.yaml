# The shapes of service that people paste into Compose files. Most of them store a file with their name in $VOLUME.
x-service: &service
  image: app
  restart: unless-stopped
  network_mode: none
  volumes: ["$VOLUME:/data"]

services:
  short: { <<: *service, container_name: short, command: storer /data/short }
  reloaded: { <<: *service, container_name: reloaded, command: storer /data/reloaded }
  named: { <<: *service, container_name: named, command: storer /data/named, volumes: ["files:/data"] }
  fragile: { <<: *service, container_name: fragile, command: storer /data/fragile fragile, volumes: ["files:/data"] }
  backup: { <<: *service, container_name: backup, command: storer $VOLUME/backup, volumes: ["/srv:/srv"] }
  vpn: { <<: *service, container_name: vpn, command: storer /data/vpn }
  tunneled: { <<: *service, container_name: tunneled, command: storer /alive, volumes: [], network_mode: "service:vpn" }
  debugger: { <<: *service, container_name: debugger, command: storer /alive, volumes: [], pid: "service:vpn" }
  job: { <<: *service, container_name: job, command: [bash, -c, ": >/data/job; sleep 1"] }
  dns: { <<: *service, container_name: dns, command: storer /records/dns, volumes: ["/records:/records"] }
  database:
    <<: *service
    container_name: database
    command: [bash, -c, "trap 'sleep 1; : >/records/saved; exit' TERM; while sleep 0.5; do :; done"]
    volumes: ["/records:/records", "$VOLUME:/backup"]

  # keelfs must leave these to their owner.
  exempt: { <<: *service, container_name: exempt, command: storer /data/exempt, labels: [keelfs.restart=false] }
  once: { <<: *service, container_name: once, command: storer /data/once, restart: "no" }
  paused: { <<: *service, container_name: paused, command: storer /data/paused }
  stopped: { <<: *service, container_name: stopped, command: storer /data/stopped }
  stopping: { <<: *service, container_name: stopping, command: sleep infinity, stop_grace_period: 20s }

volumes:
  files:
    driver_opts: { type: none, o: bind, device: $VOLUME }
