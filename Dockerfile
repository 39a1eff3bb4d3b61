# Builds kvshim's images from a clone, with Docker alone. See docs/containers.md.
# The images of a release come from `make image`: they are smaller, and have no shell.
ARG BASE=debian:12-slim
ARG GO=golang:1.27-bookworm

FROM ${BASE} AS python
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates python3 \
    && rm -rf /var/lib/apt/lists/*

FROM python AS build
# PURE=1 skips the compilation. A write then takes about twice the CPU.
ARG PURE=0
RUN apt-get update && apt-get install -y --no-install-recommends python3-venv \
    $([ "$PURE" = 1 ] || echo gcc libc6-dev python3-dev)
WORKDIR /src
COPY requirements requirements
RUN python3 -m venv /tools && /tools/bin/pip install --no-compile --require-hashes -r requirements/dev.txt
RUN python3 -m venv --without-pip /opt/kvshim \
    && /tools/bin/pip --python /opt/kvshim install --require-hashes -r requirements/kvshim.txt
COPY . .
RUN /tools/bin/python -m build --no-isolation --wheel --outdir pure \
    && if [ "$PURE" = 1 ]; then mv pure dist; \
       else /tools/bin/python -m scripts.wheel --wheel pure/*.whl --into dist; fi \
    && /tools/bin/pip --python /opt/kvshim install --no-deps dist/*.whl

FROM ${GO} AS go

FROM python AS etcd-tools
COPY --from=go /usr/local/go /usr/local/go
COPY conformance/etcd /src/conformance/etcd
COPY scripts/etcd_tools.py /src/scripts/
RUN PATH="/usr/local/go/bin:$PATH" python3 /src/scripts/etcd_tools.py "$(dpkg --print-architecture)" /tools

FROM python AS installed
COPY --from=build /opt/kvshim /opt/kvshim
RUN ln -s /opt/kvshim/bin/kvshim /usr/bin/kvshim \
    && groupadd --gid 65532 kvshim \
    && useradd --no-log-init --uid 65532 --gid 65532 --home-dir /var/lib/kvshim kvshim \
    && install -d -o 65532 -g 65532 /var/lib/kvshim /backups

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
