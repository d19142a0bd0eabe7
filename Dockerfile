# The agent and CLI. The image runs as a non-root user and supports a read-only root filesystem.
# BASE is any image with Python 3.14 or later and its venv module.
ARG BASE=default

# Dependabot updates only an image that a FROM line names.
FROM python:3.14-slim AS default

FROM ${BASE} AS build
WORKDIR /build
COPY requirements.lock ./
RUN python3 -m venv /opt/replicator \
    && /opt/replicator/bin/pip install --no-cache-dir --require-hashes --only-binary :all: \
       --requirement requirements.lock \
    && /opt/replicator/bin/pip uninstall --yes setuptools pip
COPY clusters ./clusters
COPY crdt ./crdt
COPY replicator ./replicator
COPY LICENSE ./
# COPY keeps the checkout's file modes, so the last command makes the files readable for any user.
RUN printf '%s\n' '#!/opt/replicator/bin/python3' 'from replicator.cli.main import run' 'run()' \
       > /opt/replicator/bin/replicator \
    && chmod 0755 /opt/replicator/bin/replicator \
    && packages="$(/opt/replicator/bin/python3 -c 'import sysconfig; print(sysconfig.get_path("purelib"))')" \
    && cp -r clusters crdt replicator "$packages" \
    && /opt/replicator/bin/python3 -m compileall -q "$packages" \
    && cp LICENSE /opt/replicator/ \
    && chmod -R a+rX /opt/replicator

FROM ${BASE}
LABEL org.opencontainers.image.title="crdt-replicator" \
      org.opencontainers.image.description="Replicates service endpoints between clusters" \
      org.opencontainers.image.version="2.2.0" \
      org.opencontainers.image.licenses="Apache-2.0"
# The node agent runs nft and conntrack. A base image without APT must bring them to run it.
RUN if command -v apt-get >/dev/null; then \
      mkdir -p /var/lib/apt/lists/partial /var/cache/apt/archives/partial \
      && apt-get update \
      && apt-get install --yes --no-install-recommends nftables conntrack \
      && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb; \
    fi
RUN rm -rf /usr/local/bin/pip* /usr/local/lib/python3*/ensurepip /usr/local/lib/python3*/site-packages/pip* \
    && install --directory --owner=65532 --group=65532 /var/lib/replicator
# The official images omit the standard library's bytecode, so every start would compile it.
RUN library="$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" \
    && python3 -m compileall -q -x '/(site-packages|tests?|idlelib)/' "$library"
COPY --from=build /opt/replicator /opt/replicator
ENV PATH=/opt/replicator/bin:$PATH:/usr/sbin PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 65532:65532
ENTRYPOINT ["replicator"]
CMD ["--help"]
