# A freecloud node. Its state is under /data, which a hosted node need not keep.
# Render and Railway build this file as it is, so it declares no mounts and uses no BuildKit syntax.
# BASE is any Debian whose python3 is 3.14 and has pip. NODE_IMAGE gives apps their Node.js.
ARG BASE=python:3.14-slim-trixie
ARG NODE_IMAGE=node:26-trixie-slim

FROM ${NODE_IMAGE} AS nodejs

FROM ${BASE} AS system
# Debian packages for apps and for deploys from Git. An empty value leaves them out.
ARG APP_PACKAGES="git openssh-client"
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        bubblewrap ca-certificates libatomic1 libstdc++6 media-types netbase tini ${APP_PACKAGES} \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
# The base image has no bytecode for the standard library, and compiling it at each start is slow under a CPU quota.
RUN python3 -m compileall -q "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
COPY --from=nodejs /usr/local/bin/node /usr/local/bin/
COPY --from=nodejs /usr/local/lib/node_modules /usr/local/lib/node_modules
RUN ln -s ../lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm \
    && ln -s ../lib/node_modules/npm/bin/npx-cli.js /usr/local/bin/npx \
    && npm --version

FROM system AS wheel
WORKDIR /src
# The build backend is pinned, with its hashes, among the development dependencies.
COPY requirements-dev.txt ./
RUN sed -n '/^setuptools==/,/[^\\]$/p' requirements-dev.txt > /tmp/backend.txt \
    && python3 -m venv /opt/build \
    && /opt/build/bin/pip install --no-cache-dir --require-hashes -r /tmp/backend.txt
COPY . ./
RUN /opt/build/bin/pip wheel --no-cache-dir --no-index --no-deps --no-build-isolation --wheel-dir /wheel .

FROM system
COPY requirements.txt /opt/freecloud/
RUN python3 -m venv --without-pip /opt/freecloud \
    && python3 -m pip --python /opt/freecloud/bin/python install --no-cache-dir --require-hashes \
        -r /opt/freecloud/requirements.txt
COPY --from=wheel /wheel /tmp/wheel
COPY docker-entrypoint.sh /usr/local/bin/
# Any --user can create its state directory in /data, and apps' users can pass through /data without listing it.
RUN python3 -m pip --python /opt/freecloud/bin/python install --no-cache-dir --no-index --no-deps /tmp/wheel/*.whl \
    && rm -r /tmp/wheel \
    && ln -s /opt/freecloud/bin/freecloud /usr/local/bin/freecloud \
    && chmod 755 /usr/local/bin/docker-entrypoint.sh \
    && install -d -m 1733 /data
ENV FREECLOUD_HOME=/data/node LANG=C.UTF-8
# A hosted node listens here unless PORT is set.
EXPOSE 8080
HEALTHCHECK --interval=30s --timeout=10s --start-period=60s CMD freecloud health || exit 1
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["freecloud", "up"]
