# Builds kvshim's images from a clone, with Docker alone. See docs/containers.md.
# The images of a release come from `make image`: they are smaller, and have no shell.
ARG BASE=debian:13-slim
ARG GO=golang:1.27-trixie

FROM ${BASE} AS base
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*

FROM base AS build
RUN apt-get update && apt-get install -y --no-install-recommends make gcc libc6-dev python3-venv
WORKDIR /src
COPY . .
RUN make install

FROM base AS installed
COPY --from=build /opt/kvshim /opt/kvshim
RUN ln -s /opt/kvshim/current/bin/kvshim /opt/kvshim/current/bin/python3 /usr/bin/ \
    && groupadd --gid 65532 kvshim \
    && useradd --no-log-init --uid 65532 --gid 65532 --home-dir /var/lib/kvshim kvshim \
    && install -d -o 65532 -g 65532 /var/lib/kvshim /backups

FROM ${GO} AS go

FROM installed AS etcd-tools
COPY --from=go /usr/local/go /usr/local/go
COPY conformance/etcd /src/conformance/etcd
COPY scripts/etcd_tools.py /src/scripts/
RUN PATH="/usr/local/go/bin:$PATH" python3 /src/scripts/etcd_tools.py "$(dpkg --print-architecture)" /tools

# With etcdctl and etcdutl, for the Helm chart and kubeadm: --target etcd
FROM installed AS etcd
COPY --from=etcd-tools /tools /
RUN ln -s /usr/bin/kvshim /usr/local/bin/etcd
CMD ["etcd"]

FROM installed AS kvshim
USER 65532:65532
WORKDIR /var/lib/kvshim
VOLUME /var/lib/kvshim
EXPOSE 2379/tcp 2380/tcp
ENTRYPOINT ["kvshim"]
CMD ["--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://127.0.0.1:2379"]
