# Debian's servers, for the stacks that the tests adopt.
ARG BASE
FROM $BASE
RUN mkdir /etc/postgresql-common \
 && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && apt-get update -qq \
 && DEBIAN_FRONTEND=noninteractive apt-get install -qqy --no-install-recommends \
    -o Dpkg::Options::=--force-unsafe-io \
    caddy nginx postgresql prometheus prometheus-redis-exporter redis-server s6
# Without Debian's wrappers, which are slow. A new volume starts with a copy of the cluster.
RUN ln -s /usr/lib/postgresql/*/bin/* /usr/local/bin/ \
 && su postgres -c '/usr/local/bin/initdb --no-sync --auth=trust --wal-segsize=1 ~/data' \
 && echo 'host all all samenet trust' >> /var/lib/postgresql/data/pg_hba.conf
COPY . /srv/
RUN chmod +x /srv/*.sh \
 && mkdir -p /etc/s6/app /etc/s6/nginx \
 && printf '#!/bin/sh\nexec python3 /srv/app.py\n' > /etc/s6/app/run \
 && printf '#!/bin/sh\nexec nginx -c /srv/nginx-site.conf\n' > /etc/s6/nginx/run \
 && chmod +x /etc/s6/*/run
