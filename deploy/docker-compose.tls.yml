# Adds TLS to the five-node cluster. Run these commands, then pass `--cert-dir ~/starling-certs` to
# starling commands on the host. They copy only the admin user's files, to a directory outside the
# repository. The CA's key stays in the volume.
#
#   docker compose -f deploy/docker-compose.yml -f deploy/docker-compose.tls.yml up --build --detach
#   n1=$(docker compose -f deploy/docker-compose.yml ps -q n1)
#   mkdir -p -m 700 ~/starling-certs
#   for file in ca.crt admin.crt admin.key; do docker cp $n1:/certs/$file ~/starling-certs; done
#
# For a cluster on several machines, see docs/operate/security.md.

x-node: &node
  environment:
    STARLING_CERTS: /certs
    STARLING_INSECURE: "off"
    STARLING_CERT_DIR: /certs # for CLI commands run inside the containers
  volumes: ["certs:/certs:ro"]
  depends_on:
    certs:
      condition: service_completed_successfully

services:
  # Creates the certificates on first start. The volume is mounted at /data so that it is owned by
  # the image's user.
  certs:
    image: ${STARLING_IMAGE:-starling:dev}
    pull_policy: never
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    command: ["cert", "init", "--dir", "/data", "--cluster", "compose"]
    volumes: ["certs:/data"]
  n1:
    <<: *node
  n2:
    <<: *node
  n3:
    <<: *node
  n4:
    <<: *node
  n5:
    <<: *node

volumes:
  certs:
