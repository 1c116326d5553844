# A registry for function images. Each node reaches it at 127.0.0.1:5000, which Docker trusts without
# a certificate. Connections from other machines are rejected.
#
#     docker node update --label-add funker.registry=here NODE      # the node for the images
#     docker stack deploy -c compose.registry.yaml funker
#     docker build -t 127.0.0.1:5000/funker . && docker push 127.0.0.1:5000/funker
#     FUNKER_IMAGE=127.0.0.1:5000/funker FUNKER_REGISTRY=127.0.0.1:5000 \
#         docker stack deploy -c compose.yaml funker
#
# `funker up --with-registry` does the same.

# Variables:
#
#     FUNKER_REGISTRY_IMAGE      the registry's image, which listens on port 5000 and stores in
#                                /var/lib/registry
#     FUNKER_REGISTRY_PLACEMENT  a placement constraint for the registry, which chooses its first home
#     FUNKER_REGISTRY_SUBNET     the subnet of the network between the registry and its proxies

x-logging: &logging
  driver: json-file
  options: {max-size: 10m, max-file: "3"}

x-deploy: &deploy
  endpoint_mode: dnsrr
  restart_policy:
    condition: any
    delay: 0s
  update_config:
    # Two containers can share neither a port nor a disk.
    order: stop-first
    failure_action: continue

services:
  registry:
    image: ${FUNKER_REGISTRY_IMAGE:-registry:3.1}
    init: true
    read_only: true
    cap_drop: [ALL]
    logging: *logging
    user: "0:0"
    labels:
      funker.control: registry
    environment:
      # The reconciler removes unused images from the volume. A cache would still report their
      # layers as present, and a later push would skip them.
      REGISTRY_STORAGE_CACHE_BLOBDESCRIPTOR: none
      REGISTRY_STORAGE_DELETE_ENABLED: "true"
      REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY: /var/lib/registry
      OTEL_TRACES_EXPORTER: none
    # Functions aren't on this network, so they can't read each other's images.
    networks: [registry]
    volumes:
      - type: volume
        source: registry
        target: /var/lib/registry
    stop_grace_period: 5s
    deploy:
      <<: *deploy
      replicas: 1
      placement:
        constraints:
          - ${FUNKER_REGISTRY_PLACEMENT:-node.platform.os==linux}
          # `funker up` sets this label on the home of the volume `registry`.
          - node.labels.funker.registry==here
      resources:
        limits:
          memory: 512M

  # The registry proxy: forwards connections from each node to the registry. It can't use the
  # controller's image, because nodes pull that image through this proxy.
  registry-door:
    image: ${FUNKER_BASE:-python:3.15-slim}
    init: true
    read_only: true
    cap_drop: [ALL]
    logging: *logging
    user: "10001:10001"
    labels:
      funker.control: registry-door
    entrypoint:
      - python3
      - -c
      - |
        import asyncio, contextlib, socket, struct

        # What the node itself sends comes from the gateway of its containers, all else from elsewhere.
        routes = [line.split() for line in open("/proc/net/route")]
        gateways = [struct.pack("<L", int(r[2], 16)) for r in routes[1:] if r[1] == "00000000"]
        node = [socket.inet_ntoa(address) for address in gateways]

        async def copy(reader, writer):
            with contextlib.suppress(OSError), contextlib.closing(writer):
                while data := await reader.read(2**18):
                    writer.write(data)
                    await writer.drain()

        async def serve(reader, writer):
            with contextlib.suppress(OSError), contextlib.closing(writer):
                if writer.get_extra_info("peername")[0] in node:
                    there, back = await asyncio.open_connection("registry", 5000)
                    await asyncio.gather(copy(reader, back), copy(there, writer))

        async def main():
            async with await asyncio.start_server(serve, "0.0.0.0", 5000) as server:
                await server.serve_forever()

        asyncio.run(main())
    networks: [registry]
    ports:
      - target: 5000
        published: 5000
        protocol: tcp
        # The swarm's routing mesh would need a virtual address.
        mode: host
    stop_grace_period: 1s
    deploy:
      <<: *deploy
      mode: global
      placement:
        constraints: [node.platform.os==linux]
      resources:
        limits:
          memory: 128M

networks:
  registry:
    name: funker-registry
    driver: overlay
    attachable: true
    ipam:
      config:
        - subnet: ${FUNKER_REGISTRY_SUBNET:-10.212.0.0/20}

volumes:
  registry:
